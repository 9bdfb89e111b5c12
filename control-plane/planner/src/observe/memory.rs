//! What the record of a binding says about its moves.

use evenkeel_shared::{
    binding::ResourceBindingSpec, capacity::PREEMPTIBLE_ANNOTATION, condition, well_known,
};

use super::state::ObservedState;
use crate::{
    memory::{TrackedBinding, moves::MoveMemory},
    objects::binding::{self, has},
};

/// Estimates the division before evictions that have no record, because Karmada began them or the workload was not divided then. What a
/// cluster does not serve yet may be what it has gained.
pub(crate) fn estimate_shares(
    memory: &mut MoveMemory,
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
) {
    // A task that a user has just added has changed no share yet.
    let begun: Vec<_> = spec
        .graceful_eviction_tasks
        .iter()
        .filter(|task| !has(&spec.clusters, &task.from_cluster))
        .collect();
    if begun.is_empty() || !memory.before.shares.is_empty() || !binding::is_divided(spec) {
        return;
    }
    for target in &spec.clusters {
        let serving = observed.copy(&target.name).map_or(0, |copy| copy.serving);
        let share = i32::try_from(serving)
            .unwrap_or(i32::MAX)
            .min(target.replicas);
        memory.before.shares.insert(target.name.clone(), share);
    }
    for task in begun {
        memory
            .before
            .shares
            .insert(task.from_cluster.clone(), task.replicas.unwrap_or(0));
    }
}

/// Returns whether replicas are stuck in a cluster. Its agent is then asked to count those that have a node.
pub(crate) fn is_stuck_in(binding: &TrackedBinding, cluster: &str) -> bool {
    binding.memory.moves.stuck.contains_key(cluster)
}

/// Returns whether a workload has been preempted in a cluster, and is not yet placed as it would be otherwise.
pub(crate) fn is_preempted_in(binding: &TrackedBinding, cluster: &str) -> bool {
    binding.memory.moves.preempted.contains_key(cluster)
}

/// Returns whether a binding has to be reconciled when capacity changes, although its `Scheduled` condition may be True.
pub fn waits_for_capacity(binding: &TrackedBinding) -> bool {
    let moves = &binding.memory.moves;
    let degraded = binding
        .status
        .as_ref()
        .and_then(|status| condition::find(&status.conditions, well_known::DEGRADED));
    let may_preempt = binding::annotation(binding, PREEMPTIBLE_ANNOTATION).is_some()
        && binding.spec.schedule_priority.is_some();
    !moves.preempted.is_empty()
        || moves.stuck.values().any(|stuck| stuck.is_held)
        || (may_preempt && degraded.is_some_and(|degraded| degraded.status == "True"))
}
