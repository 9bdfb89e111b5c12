//! Says which cloud operations would follow from a HostedCluster's spec or from its deletion, going by the last refresh.

use std::collections::BTreeMap;

use evenkeel_shared::hosted::Provider;
use jiff::Timestamp;
use serde_json::Value;

use super::{
    confirmation::{self, Subject},
    replacement::is_about_replacement,
    state::State,
};
use crate::{
    capacity::{Resize, resize},
    intent,
    merge::MergeOutcome,
    operation::Operation,
    plan::{self, Plan},
    risk::{self, Risk},
};

/// The plan that the next reconcile would make if the cloud is as it was last read.
struct Forecast {
    state: State,
    upstream: Value,
    outcome: MergeOutcome,
    plan: Plan,
}

fn state_of(object: &Value) -> Option<State> {
    Some(State::new(object.clone(), Provider::of(&object["spec"])?.0))
}

impl Forecast {
    fn of(mut state: State, now: Timestamp) -> Option<Self> {
        let upstream = state.upstream()?.clone();
        let mut outcome = state.merge(&upstream, None, now);
        state.remember_stale_values(&upstream, &outcome);
        state.hold_stale(&upstream, &mut outcome, "");
        Some(Self {
            plan: plan::plan(state.provider, &upstream, &outcome),
            state,
            upstream,
            outcome,
        })
    }

    fn describe(&self, operation: &Operation) -> (Risk, String) {
        let provider = self.state.provider;
        let (title, fields) = (operation.title(), operation.fields(provider).join(", "));
        let (risk, effect) = intent::summarize(&risk::effects(provider, &self.upstream, operation));
        if risk == Risk::Safe {
            return (risk, format!("would {title} ({fields})"));
        }
        let mut awaited = self.state.awaited_pools(&self.upstream, &self.outcome);
        let is_removal = matches!(
            resize(provider, &self.upstream, operation),
            Some(Resize::Shrinks(_))
        );
        awaited.retain(|name| is_removal && operation.pool() != Some(name));
        let once = if awaited.is_empty() {
            String::new()
        } else {
            format!(
                ", once the pool {} is ready",
                Vec::from_iter(awaited).join(", ")
            )
        };
        (
            risk,
            format!("would {title} ({fields}), and so {effect}{once}"),
        )
    }
}

/// Returns one line for each operation that would run, be held, wait or conflict. It changes nothing.
pub fn preview(object: &Value, now: Timestamp) -> Vec<String> {
    let Some(state) = state_of(object) else {
        return Vec::new();
    };
    let (provider, is_imported) = (state.provider, state.is_imported());
    let Some(forecast) = Forecast::of(state, now) else {
        return vec![if is_imported {
            "the cluster has not been read yet; safe differences would be pushed, and all others would await confirmation".to_owned()
        } else {
            format!(
                "would create the cluster and its node pools in {}",
                provider.name()
            )
        }];
    };
    let held = forecast.state.held().map(|held| {
        format!(
            "Needs confirmation: {}: would {} once confirmed, because {}",
            held.path, held.effect, held.reason
        )
    });
    let waiting =
        (forecast.plan.waiting.iter()).map(|(path, why)| format!("Waiting: {path}: {why}"));
    let conflicts = (forecast.outcome.conflicts.iter())
        .map(|conflict| format!("Conflict: {}: {}", conflict.path, conflict.reason));
    let lines: Vec<_> = (forecast.plan.operations.iter())
        .map(|operation| forecast.describe(operation))
        .map(|(risk, line)| format!("{risk}: {line}"))
        .chain(held)
        .chain(waiting)
        .chain(conflicts)
        .collect();
    if lines.is_empty() {
        vec!["no cloud operation would follow".to_owned()]
    } else {
        lines
    }
}

/// Returns the pools that some operations delete or shrink, each with the most nodes that it keeps.
pub(super) fn shrunk_by(
    provider: Provider,
    upstream: &Value,
    operations: &[Operation],
) -> BTreeMap<String, u64> {
    let shrunk = |operation: &Operation| match resize(provider, upstream, operation)? {
        Resize::Shrinks(nodes) => Some((operation.pool()?.to_owned(), nodes)),
        Resize::Grows => None,
    };
    operations.iter().filter_map(shrunk).collect()
}

/// Returns the pools that a spec deletes or shrinks, each with the most nodes that it keeps. A held removal is left out.
pub fn shrinking_pools(object: &Value, now: Timestamp) -> BTreeMap<String, u64> {
    let status = &object["status"];
    let is_settled = status["drift"].is_null()
        && status["observedGeneration"] == object["metadata"]["generation"]
        && (status["conditions"].as_array().into_iter().flatten())
            .any(|one| one["type"] == "Synced" && one["status"] == "True");
    let Some(state) = (!is_settled).then(|| state_of(object)).flatten() else {
        return BTreeMap::new();
    };
    let provider = state.provider;
    let stuck: Vec<_> = state
        .held()
        .filter(|held| is_about_replacement(held))
        .map(|held| held.path.clone())
        .collect();
    Forecast::of(state, now).map_or_else(BTreeMap::new, |mut forecast| {
        let operations = &mut forecast.plan.operations;
        operations.retain(|one| {
            one.fields(provider)
                .iter()
                .all(|path| !stuck.contains(path))
        });
        shrunk_by(provider, &forecast.upstream, operations)
    })
}

/// What a cloud operation does to the nodes of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consequence {
    Deletes,
    Shrinks,
    Creates,
    /// It changes something else, at this risk.
    Changes(Risk),
}

/// Describes the operations that a HostedCluster has yet to run, without those that await a confirmation.
pub fn pending_operations(object: &Value, now: Timestamp) -> Vec<(Consequence, String)> {
    let Some(state) = state_of(object) else {
        return Vec::new();
    };
    if state.is_deleting() {
        if !state.deletes_cluster() {
            return Vec::new();
        }
        return vec![(Consequence::Deletes, "would delete the cluster".to_owned())];
    }
    let provider = state.provider;
    let is_imported = state.is_imported();
    let Some(forecast) = Forecast::of(state, now) else {
        if is_imported {
            let line = "would read the cluster, and push the safe differences".to_owned();
            return vec![(Consequence::Changes(Risk::Safe), line)];
        }
        return vec![(
            Consequence::Creates,
            format!("would create the cluster in {}", provider.name()),
        )];
    };
    let describe = |operation: &Operation| {
        let (risk, line) = forecast.describe(operation);
        match resize(provider, &forecast.upstream, operation) {
            Some(Resize::Shrinks(_)) if risk != Risk::Safe => (Consequence::Shrinks, line),
            _ => (Consequence::Changes(risk), line),
        }
    };
    forecast.plan.operations.iter().map(describe).collect()
}

/// Describes the harmful ones of the [`pending_operations`].
pub fn pending_harm(object: &Value, now: Timestamp) -> Vec<String> {
    let mut operations = pending_operations(object, now);
    operations.retain(|(consequence, _)| {
        !matches!(
            consequence,
            Consequence::Creates | Consequence::Changes(Risk::Safe)
        )
    });
    operations.into_iter().map(|(_, line)| line).collect()
}

/// Returns the ID that confirms the deletion of a HostedCluster's cluster.
pub fn deletion_id(object: &Value) -> String {
    let restore_time = object["status"]["restoreTime"].as_str();
    confirmation::id(Subject::Deletion, object, restore_time.unwrap_or_default())
}

/// Returns the warning for the deletion of a HostedCluster, if that deletes the cloud's cluster.
pub fn deletion_warning(object: &Value, confirms_deletion: bool) -> Option<String> {
    let state = state_of(object).filter(State::deletes_cluster)?;
    let (provider, config, id) = (state.provider, state.config(), deletion_id(object));
    let is_held = (confirms_deletion || state.is_restored()) && !intent::is_confirmed(object, &id);
    let once = is_held.then(|| {
        format!(
            ", once you confirm that with the annotation {}",
            intent::confirmation(&id)
        )
    });
    Some(format!(
        "deleting this HostedCluster deletes the {} cluster {} in {} with its nodes{}; to keep the cluster, delete with --cascade=orphan",
        provider.name(),
        provider.cluster_name(config),
        provider.location(config),
        once.unwrap_or_default()
    ))
}
