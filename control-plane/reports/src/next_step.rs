//! Says what a user does next about a template.

use evenkeel_shared::{
    confirmed,
    moves::{AWAITS_FENCE, TAINT_OUT_OF_SERVICE},
    state::WorkloadState as State,
};
use jiff::Timestamp;
use serde_json::json;

use super::census::{Awaited, Summary};

/// How long a move, an update or a deletion may take before it is a problem: the default of the eviction timeout and of a
/// Deployment's progress deadline.
pub(super) const STUCK_SECONDS: i64 = 600;
/// How long a load balancer may take to get its address before that is a problem.
const ADDRESS_SECONDS: i64 = 60;

/// Returns the command that ends a template's wait.
fn end_of_wait(one: &Summary, now: Timestamp) -> Option<String> {
    let Awaited { reason, cluster } = one.awaited.as_ref()?;
    let confirm = format!("kubectl evenkeel confirm {}", one.arguments());
    let has_lasted = one
        .since
        .is_some_and(|since| now.as_second() - since.as_second() >= ADDRESS_SECONDS);
    Some(match reason.as_str() {
        AWAITS_FENCE => {
            let taint = json!([{"op": "add", "path": "/spec/taints/-", "value": {"key": TAINT_OUT_OF_SERVICE, "effect": "NoExecute"}}]);
            format!(
                "Make sure that the old pods have stopped, and then: kubectl patch cluster {cluster} --type json -p '{taint}'"
            )
        }
        confirmed::DATA => format!("{confirm} moves it, and leaves its data in {cluster}"),
        confirmed::ABANDONED => format!(
            "Make sure that its pods in the member of {cluster} have stopped, and then: {confirm}"
        ),
        confirmed::EARLIER_DATA => {
            format!("Delete the claim in {cluster}, or let the workload have it: {confirm}")
        }
        confirmed::ADDRESS if !has_lasted => return None,
        _ => format!("{confirm} deletes it in {cluster}"),
    })
}

/// Returns the next step for a template that needs attention, or whose state has lasted too long.
pub(super) fn next_step(one: &Summary, now: Timestamp) -> Option<String> {
    let Some(end) = end_of_wait(one, now) else {
        return step_for_state(one, now);
    };
    if matches!(one.state, State::Moving | State::AwaitingConfirmation) {
        return Some(end);
    }
    match step_for_state(one, now) {
        Some(step) => Some(format!("{step}. {end}")),
        None => Some(end),
    }
}

fn step_for_state(one: &Summary, now: Timestamp) -> Option<String> {
    let is_stuck = one
        .since
        .is_some_and(|since| now.as_second() - since.as_second() >= STUCK_SECONDS);
    let (command, then) = match one.state {
        State::RolledBack => (
            "diff",
            " shows the revision. Correct the template, or undo the change",
        ),
        State::RolloutPaused => (
            "diff",
            " shows the change that waits. Remove the cause, or correct the template",
        ),
        State::Unplaced => ("why", ""),
        State::QuotaExceeded => {
            return Some(format!(
                "kubectl describe federatedresourcequota -n {} shows the usage",
                one.namespace
            ));
        }
        State::AwaitingConfirmation => (
            "confirm",
            " --dry-run lists what would change. Confirm it, or apply its newer manifest",
        ),
        State::ApplyFailed | State::Degraded | State::OutOfSync => ("where", ""),
        State::NeedsApproval => ("approve", ", or reject"),
        State::Moving | State::Progressing | State::Deleting if is_stuck => ("where", ""),
        State::NoPolicy => {
            return Some(format!(
                "kubectl get propagationpolicies -n {} -o wide shows what the policies select",
                one.namespace
            ));
        }
        _ => return None,
    };
    Some(format!(
        "kubectl evenkeel {command} {}{then}",
        one.arguments()
    ))
}
