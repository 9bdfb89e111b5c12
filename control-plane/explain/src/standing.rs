//! How a workload stands in one cluster, as a FleetUpgrade judges it before and after.

use evenkeel_planner::{
    memory::{TrackedBinding, TrackedWork},
    objects::binding,
    observe::copy::CopyView,
    report::remarks::why_unhealthy,
};
use evenkeel_shared::{condition, moves::MOVING, well_known::SCHEDULED};
use evenkeel_stages::clock::Health;

/// Returns whether a Work's object has a health of its own, which an upgrade could harm. A job ends by itself.
pub fn is_workload(binding: &TrackedBinding, work: &TrackedWork) -> bool {
    let spec = &binding.spec;
    !spec.runs_to_completion
        && spec.placement.is_some()
        && (binding::runs_pods(spec) || !CopyView::of(work, true).is_builtin)
}

/// Returns the health of a workload in a cluster that has or had it. One that has left for a reason of its own counts as healthy.
pub fn health(binding: &TrackedBinding, work: Option<&TrackedWork>, cluster: &str) -> Health {
    let is_target = binding
        .spec
        .clusters
        .iter()
        .any(|target| target.name == cluster);
    let scheduled = binding
        .status
        .as_ref()
        .and_then(|status| condition::find(&status.conditions, SCHEDULED));
    let is_available =
        |work: &TrackedWork| work.is_applied() && CopyView::of(work, true).is_available();
    if binding.metadata.deletion_timestamp.is_some()
        || (is_target && work.is_some_and(is_available))
    {
        Health::Healthy
    } else if is_target {
        Health::Unhealthy(why_unhealthy(work, "the manifest"))
    } else if binding.memory.moves.backoffs.contains_key(cluster) {
        Health::Unhealthy("application failover has moved it away".to_owned())
    } else if binding.memory.moves.evacuation.full.contains(cluster) {
        Health::Unhealthy("it no longer fits into the cluster".to_owned())
    } else if binding.memory.moves.evacuation.is_due_in(cluster) {
        Health::Waiting("it has yet to return".to_owned())
    } else if let Some(unscheduled) = scheduled.filter(|condition| condition.status != "True") {
        Health::Unhealthy(unscheduled.message.clone())
    } else {
        Health::Healthy
    }
}

/// Returns what a workload's move waits for, or why none begins.
pub fn moving(binding: &TrackedBinding) -> Option<String> {
    let conditions = &binding.status.as_ref()?.conditions;
    let held =
        condition::find(conditions, SCHEDULED).filter(|condition| condition.status != "True");
    Some(
        condition::find(conditions, MOVING)
            .or(held)?
            .message
            .clone(),
    )
}
