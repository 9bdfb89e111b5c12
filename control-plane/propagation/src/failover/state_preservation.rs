//! What a new copy is told of the old one's state: labels, with values out of the old copy's status.

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::ResourceBindingSpec,
    json::path::{JsonPath, PathError},
    policy::{PurgeMode, StatePreservation},
    validate::names,
};
use serde_json::Value;

use super::{APPLICATION_PRODUCER, observed::Scene, taint_eviction::Due};

/// Why the state cannot be had. The copy stays then: without its state a new one would begin from nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    #[error("the path {path:?} cannot be read: {error}")]
    Path { path: String, error: PathError },
    #[error("nothing is at {0:?} in the copy's status")]
    Nothing(String),
    #[error("what is at {path:?} is no label value: {why}")]
    Value { path: String, why: String },
}

fn rules<'a>(spec: &'a ResourceBindingSpec, due: &Due) -> Option<&'a StatePreservation> {
    let failover = spec.failover.as_ref()?;
    if due.producer == APPLICATION_PRODUCER {
        failover.application.as_ref()?.state_preservation.as_ref()
    } else {
        failover.cluster.as_ref()?.state_preservation.as_ref()
    }
}

/// The labels for the new copy.
pub fn state(
    spec: &ResourceBindingSpec,
    due: &Due,
    scene: Scene<'_>,
) -> Result<BTreeMap<String, String>, StateError> {
    let mut labels = BTreeMap::new();
    let Some(preserved) = rules(spec, due) else {
        return Ok(labels);
    };
    let work = scene.works.get(&due.cluster);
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
        let read = JsonPath::parse(bare).map_err(|error| StateError::Path {
            path: path.to_owned(),
            error,
        })?;
        let value = match read.first(reported) {
            None | Some(Value::Null) => return Err(StateError::Nothing(path.to_owned())),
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

/// The labels that a copy gets because it takes the place of another.
pub fn labels(spec: &ResourceBindingSpec, cluster: &str) -> BTreeMap<String, String> {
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
