//! Says which cloud operations would follow from a HostedCluster's spec, going by the last refresh.

use evenkeel_shared::hosted::Provider;
use jiff::Timestamp;
use serde_json::Value;

use super::state::State;
use crate::{
    intent,
    operation::Operation,
    plan,
    risk::{self, Risk},
};

/// Returns one line for each operation that would run, be held, wait or conflict. It changes nothing.
pub fn preview(object: &Value, now: Timestamp) -> Vec<String> {
    let Some((provider, _)) = Provider::of(&object["spec"]) else {
        return Vec::new();
    };
    let mut state = State::new(object.clone(), provider);
    let Some(upstream) = state.upstream().cloned() else {
        return vec![if state.is_imported() {
            "the cluster has not been read yet; safe differences would be pushed, and all others held".to_owned()
        } else {
            format!(
                "would create the cluster and its node pools in {}",
                provider.name()
            )
        }];
    };
    let mut outcome = state.merge(&upstream, None, now);
    state.remember_stale_values(&upstream, &outcome.config);
    state.hold(&upstream, &mut outcome, "");
    let plan = plan::plan(provider, &upstream, &outcome);
    let describe = |operation: &Operation| {
        let (title, fields) = (operation.title(), operation.fields(provider).join(", "));
        match intent::summarize(&risk::effects(provider, &upstream, operation)) {
            (Risk::Safe, _) => format!("Safe: would {title} ({fields})"),
            (risk, effect) => format!("{risk}: would {title} ({fields}), and so {effect}"),
        }
    };
    let held = state.held().map(|held| {
        format!(
            "Held: {}: would {} once confirmed, because {}",
            held.path, held.effect, held.reason
        )
    });
    let waiting = plan
        .waiting
        .iter()
        .map(|(path, why)| format!("Waiting: {path}: {why}"));
    let conflicts = outcome
        .conflicts
        .iter()
        .map(|conflict| format!("Conflict: {}: {}", conflict.path, conflict.reason));
    let lines: Vec<_> = plan
        .operations
        .iter()
        .map(describe)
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
