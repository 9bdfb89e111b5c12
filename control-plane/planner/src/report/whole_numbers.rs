//! Warns of the numbers that count a whole workload in a plain cluster, and only one share when the workload is divided.

use evenkeel_interpreter::builtin;

use crate::{memory::TrackedBinding, objects::binding, observe::Facts};

/// Returns the reason and the message of the warning. A partition that an override replaces in each cluster needs none.
pub(super) fn warning(
    facts: Facts<'_>,
    current: &TrackedBinding,
) -> Option<(&'static str, String)> {
    const PARTITION: &str = "/spec/updateStrategy/rollingUpdate/partition";
    if !binding::is_divided(&current.spec) || current.spec.clusters.len() < 2 {
        return None;
    }
    let written = if builtin::kind(facts.object) == Some("StatefulSet") {
        facts.object.pointer(PARTITION)
    } else {
        None
    };
    let mut manifests = facts
        .snapshot
        .works
        .values()
        .flat_map(|work| &work.spec.workload.manifests);
    let is_delivered = facts.snapshot.works.is_empty()
        || manifests.any(|manifest| manifest.pointer(PARTITION) == written);
    let partition = written.filter(|count| **count != 0 && is_delivered);
    let partition = partition.map(|count| format!(
        "The partition of {count} applies in each cluster, whose pods count from the first ordinal, so each keeps up to {count} pods at the old revision. \
         Use a RolloutStrategy instead, or give each cluster its partition by an OverridePolicy."
    ));
    let budget = facts.snapshot.counting_budget.as_ref().map(|(name, count)| format!(
        "The minAvailable of {count} in the PodDisruptionBudget {name} applies in each cluster, so one with {count} or fewer replicas allows no eviction. \
         Use maxUnavailable or a percentage instead."
    ));
    let sentences: Vec<_> = partition.into_iter().chain(budget).collect();
    if sentences.is_empty() {
        return None;
    }

    Some((
        "CountedInEachCluster",
        format!("The replicas are divided. {}", sentences.join(" ")),
    ))
}
