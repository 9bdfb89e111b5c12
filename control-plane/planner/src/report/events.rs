//! Decides which Events to record. An Event is recorded when a result changes, not on every reconcile.

use evenkeel_placement::decision::Decision;
use evenkeel_shared::{binding::ResourceBindingStatus, condition, well_known};

use super::conditions::Problems;
use crate::output::{MAX_MESSAGE_CHARS, SchedulingEvent, TemplateEvent};

/// Returns an Event if the decision has a new placement or a new failure reason. A failure with only a new message gets none:
/// its counts change whenever a cluster joins or leaves, and the `Scheduled` condition shows them.
pub(crate) fn scheduling_event(
    before: Option<&ResourceBindingStatus>,
    decision: &Decision,
) -> Option<SchedulingEvent> {
    let previous =
        before.and_then(|status| condition::find(&status.conditions, well_known::SCHEDULED));
    let is_unchanged = previous.is_some_and(|previous| {
        let same = previous.reason == decision.reason;
        same && (!decision.scheduled || previous.message == decision.message)
    });
    // An import would otherwise warn of every workload.
    if is_unchanged || decision.reason == crate::observe::imported::AWAITING_TAKEOVER {
        return None;
    }
    let mut message = decision.message.clone();
    let not_chosen = decision.against();
    if decision.scheduled && !not_chosen.is_empty() {
        message = format!("{message} {not_chosen}");
    }
    Some(SchedulingEvent {
        scheduled: decision.scheduled,
        message: message.chars().take(MAX_MESSAGE_CHARS).collect(),
    })
}

/// Returns the warnings about problems that the binding's status did not show before.
pub(crate) fn problem_events(
    before: Option<&ResourceBindingStatus>,
    after: &ResourceBindingStatus,
    problems: &Problems,
) -> Vec<TemplateEvent> {
    let message = |status: &ResourceBindingStatus, type_: &str| {
        condition::find(&status.conditions, type_).map(|found| found.message.clone())
    };
    let changed = |type_: &str| {
        let after = message(after, type_)?;
        (before.and_then(|before| message(before, type_)).as_ref() != Some(&after)).then_some(after)
    };
    let failed = if problems.has_failure {
        changed(well_known::FULLY_APPLIED)
    } else {
        None
    };
    let failed = failed.map(|message| TemplateEvent::warning("ApplyFailed", &message));
    let degraded = changed(well_known::DEGRADED)
        .map(|message| TemplateEvent::warning("PodsNotRunning", &message));
    let interpreter = problems
        .interpreter
        .as_ref()
        .zip(changed(well_known::INTERPRETED));
    let interpreter =
        interpreter.map(|((reason, _), message)| TemplateEvent::warning(reason, &message));
    failed
        .into_iter()
        .chain(degraded)
        .chain(interpreter)
        .collect()
}
