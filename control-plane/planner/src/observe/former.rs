//! Remembers what the earlier manifests of a Work have named, for as long as the member may run one of them.

use std::collections::BTreeSet;

use evenkeel_interpreter::Interpreter;
use evenkeel_shared::work::Health;
use serde_json::Value;

use crate::memory::TrackedWork;

/// More would not fit into an annotation.
const MAX_LISTED: usize = 200;

fn listed(work: &TrackedWork) -> impl Iterator<Item = &str> {
    let mut former = work.memory.former_dependencies.as_slice();
    if !former.is_empty() && is_rolled_out(work) {
        former = &[];
    }
    former.iter().map(String::as_str)
}

/// Records in the `next` Work what its manifest drops.
pub(crate) fn record(next: &mut TrackedWork, current: &TrackedWork, interpreter: &Interpreter) {
    if next.spec.workload == current.spec.workload {
        return;
    }
    let named = |work: &TrackedWork| -> BTreeSet<_> {
        let manifests = work.spec.workload.manifests.iter();
        let all = manifests
            .filter_map(|manifest| interpreter.dependencies(manifest).ok())
            .flatten();
        all.map(|dependency| format!("{}/{}", dependency.kind, dependency.name))
            .collect()
    };
    let before = named(current);
    let after = named(next);
    let former = listed(current).chain(before.iter().map(String::as_str));
    next.memory.former_dependencies = former
        .filter(|name| !after.contains(*name))
        .take(MAX_LISTED)
        .map(str::to_owned)
        .collect();
}

/// Returns whether the member may still have an object or pods that name a dependency which the Work's manifest has dropped.
pub fn may_name(work: &TrackedWork, kind: &str, name: &str) -> bool {
    listed(work).any(|text| text.split_once('/') == Some((kind, name)))
}

/// Returns whether the current manifest of a Work is healthy and has replaced all older pods. A partition or `OnDelete` leaves
/// old pods in a healthy workload.
pub fn is_rolled_out(work: &TrackedWork) -> bool {
    let reported = work
        .status
        .as_ref()
        .and_then(|status| status.manifest_statuses.first());
    let Some((reported, manifest)) = reported.zip(work.spec.workload.manifests.first()) else {
        return false;
    };
    let status = reported.status.as_ref().unwrap_or(&Value::Null);
    let count = |field: &str| status[field].as_i64().unwrap_or_default();
    let has_old_pods = match manifest["kind"].as_str() {
        Some("Deployment" | "StatefulSet") => count("updatedReplicas") < count("replicas"),
        Some("DaemonSet") => count("updatedNumberScheduled") < count("currentNumberScheduled"),
        _ => false,
    };
    // Karmada's agent does not say which generation of the Work it reports on, but it names the template's.
    let generation = &manifest["metadata"]["annotations"]
        [evenkeel_shared::well_known::TEMPLATE_GENERATION_ANNOTATION];
    let reported_generation = status["resourceTemplateGeneration"].as_i64();
    let is_current = reported_generation
        .is_none_or(|reported| generation.as_str() == Some(&reported.to_string()));
    work.is_applied() && is_current && reported.health == Some(Health::Healthy) && !has_old_pods
}
