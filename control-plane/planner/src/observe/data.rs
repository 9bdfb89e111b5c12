//! Data holds its workload. No move copies a volume, so a replacement would start empty, and an operator destroys what a deleted custom
//! resource stands for. This file says where an object has data, and who has allowed it to leave that.

use std::collections::BTreeSet;

use evenkeel_interpreter::Interpreter;
use evenkeel_shared::{
    condition, confirmed,
    moves::{DRAIN_FORCE, DRAIN_LEAVE_DATA, HOLDS_DATA},
    well_known,
    work::Work,
};
use serde_json::Value;

use super::Facts;
use crate::memory::TrackedBinding;

/// Returns whether the pods of a template or of a manifest have volume claims.
pub fn has_claims(object: &Value) -> bool {
    if object["spec"]["volumeClaimTemplates"][0].is_object() {
        return true;
    }
    !mounted_claims(object).is_empty()
}

/// Returns the claims that an object's pods name.
pub fn mounted_claims(object: &Value) -> Vec<&str> {
    Interpreter::pod_templates(object)
        .into_iter()
        .filter_map(|pod| pod["spec"]["volumes"].as_array())
        .flatten()
        .filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
        .collect()
}

/// Returns whether a Work's agent reports that its custom resource holds data.
fn is_reported(work: &Work) -> bool {
    let status = work.status.as_ref();
    status.is_some_and(|status| condition::find(&status.conditions, HOLDS_DATA).is_some())
}

/// Returns whether the object of a Work holds data in its member. One that has yet to be reported may already do so.
pub fn is_in(work: &Work) -> bool {
    let was_never_created = work.status.as_ref().is_some_and(|status| {
        let applied = condition::find(&status.conditions, well_known::APPLIED);
        applied.is_some_and(|applied| applied.status == "False")
            && status.manifest_statuses.is_empty()
    });
    is_reported(work) || (!was_never_created && work.spec.workload.manifests.iter().any(has_claims))
}

/// Returns whether a binding's memory of the data in a cluster still agrees with the report of its Work.
pub(crate) fn is_remembered(
    template: &Value,
    binding: &TrackedBinding,
    cluster: &str,
    work: &Work,
) -> bool {
    let is_known = binding.memory.data_in.contains(cluster);
    if is_reported(work) {
        return is_known;
    }
    !is_known || has_claims(template)
}

/// Returns the clusters of the stored placement in which the object holds data.
pub(crate) fn clusters(facts: Facts<'_>) -> BTreeSet<String> {
    let Some(stored) = &facts.snapshot.binding else {
        return BTreeSet::new();
    };
    let mut found = BTreeSet::new();
    for target in &stored.spec.clusters {
        let work = facts.snapshot.works.get(&target.name);
        // A simulation reads no manifests, and a deleted Cluster loses its Works first.
        let holds_data = match work {
            Some(work) if !work.spec.workload.manifests.is_empty() => is_in(work),
            _ => stored.memory.data_in.contains(&target.name),
        };
        if holds_data {
            found.insert(target.name.clone());
        }
    }
    found
}

/// Returns whether a user has allowed the object to leave its data in a cluster: by its policy, by a drain or by `confirm`.
pub(crate) fn may_leave(facts: Facts<'_>, cluster: &str) -> bool {
    let mut taints = facts
        .observed
        .cluster(cluster)
        .into_iter()
        .flat_map(|view| &view.taints);
    let is_drained = taints.any(|taint| {
        taint.key == well_known::TAINT_DRAIN
            && matches!(taint.value.as_deref(), Some(DRAIN_FORCE | DRAIN_LEAVE_DATA))
    });
    facts.snapshot.has_failover() || is_drained || facts.is_confirmed(confirmed::DATA, cluster)
}

/// Returns whether a copy that is no longer placed has data which Place has not judged: its agent has reported that only after the move
/// began, or the object has only followed a workload there.
pub(crate) fn is_unjudged(facts: Facts<'_>, binding: &TrackedBinding, cluster: &str) -> bool {
    facts
        .observed
        .work(cluster)
        .is_some_and(|work| is_reported(work))
        && !binding.memory.data_left_in.contains(cluster)
        && !may_leave(facts, cluster)
}
