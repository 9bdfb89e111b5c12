//! Records how an object fared with the stable revision in a cluster, where its health alone would misjudge the next.
//!
//! - A Service or an Ingress is healthy only with an address. A revision is not to blame in a cluster that gave the stable one none.
//! - Nor is it to blame for another object without pods that is unhealthy for the same cause as before.
//! - A workload whose pods do not run for the same cause as before is skipped, like one in a cluster that is not Ready.
//! - A DaemonSet that matches no node is healthy. A revision that takes all its pods away proves nothing.

use evenkeel_shared::work::Health;

use super::selection::Selector;
use crate::{
    memory::TrackedWork,
    objects::binding,
    observe::{
        copy::CopyView,
        reports::{degraded_cause, reported_status},
    },
};

fn scheduled_pods(work: &TrackedWork) -> Option<i64> {
    reported_status(work)?["desiredNumberScheduled"].as_i64()
}

/// Returns why the object of a Work is unhealthy, if it is a disruption budget or its controller says so.
fn unhealthy_cause(work: &TrackedWork) -> Option<String> {
    if CopyView::of(work, true).health != Health::Unhealthy {
        return None;
    }
    let status = reported_status(work)?;
    let lacks_pods = status["currentHealthy"].as_i64() < status["desiredHealthy"].as_i64();
    evenkeel_interpreter::rejection(status)
        .or_else(|| lacks_pods.then(|| "InsufficientPods".to_owned()))
}

/// Updates the baseline of a cluster's next Work for as long as the `current` one has the stable revision.
pub(crate) fn mark(
    next: &mut TrackedWork,
    current: &TrackedWork,
    selector: &Selector<'_>,
    cluster: &str,
) {
    let stable = selector.own().stable_content(&selector.info.uid);
    let baseline = &mut next.memory.baseline;
    let copy = CopyView::of(current, true);
    // Pods that run with any revision show that the cause has gone.
    if current.is_applied() && copy.health == Health::Healthy {
        baseline.was_degraded = None;
    }
    if stable.is_some_and(|content| !content.is_in(current) || !current.is_applied()) {
        return;
    }
    let is_staged = stable.is_some();
    let kind = selector.info.kind.as_str();
    let needs_address = ["Service", "Ingress"].contains(&kind) && copy.is_builtin;
    baseline.lacked_address = is_staged && needs_address && copy.health == Health::Unhealthy;
    baseline.had_pods = is_staged && kind == "DaemonSet" && scheduled_pods(current) > Some(0);
    // What begins during a rollout may come from a dependency of its revision, and one that is being rolled back may still have pods.
    let is_settled = selector.stored.is_none_or(|status| {
        !status.is_running()
            && status
                .cluster(cluster)
                .is_none_or(|known| known.previous_revision.is_none())
    });
    if !is_settled {
        return;
    }
    baseline.was_unhealthy = None;
    baseline.was_degraded = None;
    if is_staged {
        baseline.was_degraded = degraded_cause(current).cloned();
        if !binding::runs_pods(&selector.binding.spec) {
            baseline.was_unhealthy = unhealthy_cause(current);
        }
    }
}

/// Returns whether a Work is applied, and need not be healthy to pass its stage.
pub(super) fn is_excused(work: &TrackedWork) -> bool {
    let baseline = &work.memory.baseline;
    let is_as_unhealthy =
        baseline.was_unhealthy.is_some() && baseline.was_unhealthy == unhealthy_cause(work);
    work.is_applied() && (baseline.lacked_address || is_as_unhealthy)
}

/// Returns whether a DaemonSet matches no node, although it did with the stable revision.
pub(super) fn has_lost_all_pods(work: &TrackedWork) -> bool {
    work.is_applied() && work.memory.baseline.had_pods && scheduled_pods(work) == Some(0)
}
