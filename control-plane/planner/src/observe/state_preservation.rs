//! `statePreservation`: copies values from the status of an evicted member object into labels of its replacement.

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::ResourceBindingSpec,
    json::path::JsonPath,
    policy::{PurgeMode, StatePreservation},
    validate::names,
};
use serde_json::Value;

use super::{state::ObservedState, tasks::DueEviction};
use crate::input::failover::APPLICATION_PRODUCER;
use crate::wait::StateError;

fn rules<'a>(spec: &'a ResourceBindingSpec, due: &DueEviction) -> Option<&'a StatePreservation> {
    let failover = spec.failover.as_ref()?;
    if due.producer == APPLICATION_PRODUCER {
        failover.application.as_ref()?.state_preservation.as_ref()
    } else {
        failover.cluster.as_ref()?.state_preservation.as_ref()
    }
}

/// Evaluates the policy's rules on the status in the evicted cluster, and returns the labels for the replacement.
pub(crate) fn read_state(
    spec: &ResourceBindingSpec,
    due: &DueEviction,
    observed: ObservedState<'_>,
) -> Result<BTreeMap<String, String>, StateError> {
    if due.purge == PurgeMode::Never {
        return Ok(BTreeMap::new());
    }
    let Some(preserved) = rules(spec, due) else {
        return Ok(BTreeMap::new());
    };
    // A replacement that fails before its move has ended hands on the state that it was given.
    let mut labels = labels(spec, &due.cluster);
    if !labels.is_empty() && !(observed.copy(&due.cluster)).is_some_and(|copy| copy.is_available())
    {
        return Ok(labels);
    }
    labels.clear();
    let work = observed.works.get(&due.cluster);
    let reported = work
        .and_then(|work| {
            work.status
                .as_ref()?
                .manifest_statuses
                .first()?
                .status
                .as_ref()
        })
        .unwrap_or(&Value::Null);
    for rule in &preserved.rules {
        let path = rule.json_path.as_str();
        let bare = path.trim().trim_start_matches('{').trim_end_matches('}');
        let parsed = JsonPath::parse(bare).map_err(|error| StateError::Path {
            path: path.to_owned(),
            error,
        })?;
        let value = match parsed.first(reported) {
            None | Some(Value::Null) => return Err(StateError::Missing(path.to_owned())),
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        };
        if let Some(why) = names::label_value(&value).into_iter().next() {
            return Err(StateError::Value {
                path: path.to_owned(),
                why,
            });
        }
        labels.insert(rule.alias_label_name.clone(), value);
    }
    Ok(labels)
}

/// Returns the preserved labels for a cluster that replaces an evicted one.
pub(crate) fn labels(spec: &ResourceBindingSpec, cluster: &str) -> BTreeMap<String, String> {
    spec.graceful_eviction_tasks
        .iter()
        .filter(|task| task.purge_mode != Some(PurgeMode::Never))
        .filter(|task| {
            task.clusters_before_failover
                .iter()
                .all(|name| name != cluster)
        })
        .flat_map(|task| task.preserved_label_state.clone())
        .collect()
}
