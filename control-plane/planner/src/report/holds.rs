//! Says in the state of a template that a hold, or a guard against an accident, keeps a change from its members.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_render::{text::join_truncated, work};
use evenkeel_shared::{
    binding::ResourceBindingStatus,
    condition,
    pause::{CONFIRMATION_CAUSE_ANNOTATION, Confirmation},
    state::WorkloadState,
    well_known::READY,
};
use jiff::Timestamp;

use super::{in_sync, state};
use crate::{
    deliver::{Writes, unbound::Teardown},
    input::Snapshot,
    memory::ANNOTATION,
    objects::binding,
    observe::{Facts, confirmation, holds::Holds},
    output::{Action, Plan, Requeue, step},
    pace::Pace,
    wait::Wait,
};

/// Returns the state that a hold or a guard gives a placed template.
pub(super) fn of_placed(
    facts: Facts<'_>,
    pace: &Pace<'_>,
    writes: &Writes,
) -> Option<(WorkloadState, String)> {
    let snapshot = facts.snapshot;
    if let Some(state) = awaited_confirmation(snapshot, facts.holds) {
        return Some(state);
    }
    let wanted = binding::desired_clusters(&pace.binding.spec);
    let confirmation_in = |cluster: &str| Confirmation::of(snapshot.works.get(cluster)?);
    let has_started = |cluster: &&str| {
        snapshot.works.contains_key(*cluster) && confirmation_in(cluster).is_none()
    };
    if let Some(rival) = &pace.rival
        && !wanted.iter().all(has_started)
    {
        return Some((WorkloadState::OutOfSync, format!("It {rival}.")));
    }
    for wait in writes.kept.values() {
        match wait {
            Wait::Credential => return Some((WorkloadState::Suspended, format!("It {wait}."))),
            Wait::LostOverride(_) | Wait::People => {
                return Some((WorkloadState::OutOfSync, format!("It {wait}.")));
            }
            _ => {}
        }
    }
    // Under a rollout the edit is on its way, and the rollout says where it is.
    let is_staged = snapshot
        .rollout
        .own
        .stored
        .iter()
        .flat_map(|rollout| &rollout.status)
        .any(evenkeel_shared::rollout::StagedRolloutStatus::is_running);
    let is_unreached = |cluster: &&&str| {
        confirmation_in(cluster) == Some(Confirmation::Edited)
            && !writes.updated.contains_key(**cluster)
    };
    if !is_staged && let Some(cluster) = wanted.iter().find(is_unreached) {
        let message = format!(
            "{cluster} keeps what it has had since the backup, because no edit has reached it."
        );
        return Some((WorkloadState::AwaitingConfirmation, message));
    }
    let has_waiting_change = |cluster: &str| match snapshot.works.get(cluster) {
        Some(work) => {
            work.memory.held.is_some()
                || writes.updated.contains_key(cluster)
                || !pace.targets.contains(cluster)
        }
        None => true,
    };
    let waiting = pace.steps.keys().copied().filter(|cluster| {
        facts
            .holds
            .imposed(cluster)
            .is_some_and(crate::wait::Hold::is_pause)
            && has_waiting_change(cluster)
    });
    paused(&waiting.collect())
}

fn awaited_confirmation(
    snapshot: &Snapshot<'_>,
    holds: Holds<'_>,
) -> Option<(WorkloadState, String)> {
    if !holds.awaits_confirmation {
        return None;
    }
    let awaited = snapshot
        .works
        .values()
        .find(|work| confirmation::is_awaited(work))?;
    let cause = work::annotation(awaited, CONFIRMATION_CAUSE_ANNOTATION).map_or("", String::as_str);
    let message = format!("{cause} Nothing of it changes until it is edited or confirmed.");
    Some((WorkloadState::AwaitingConfirmation, message))
}

fn paused(clusters: &BTreeSet<&str>) -> Option<(WorkloadState, String)> {
    if clusters.is_empty() {
        return None;
    }
    let names = join_truncated(clusters.iter().map(ToString::to_string).collect());
    Some((
        WorkloadState::Suspended,
        format!("The latest change waits, because changes to {names} are paused."),
    ))
}

/// Returns the plan of a teardown, with what users read about it.
pub(crate) fn teardown(snapshot: &Snapshot<'_>, teardown: Teardown, now: Timestamp) -> Plan {
    let mut plan = Plan::of(teardown.steps);
    plan.requeue_after = teardown.requeue_after;
    let Some(stored) = &snapshot.binding else {
        // Without a binding, only an event can say that a member blocks a deletion.
        let mut status = ResourceBindingStatus::default();
        plan.problem_events.extend(in_sync::update(
            &mut status,
            &snapshot.works,
            &BTreeMap::new(),
            now,
        ));
        return plan;
    };
    if !teardown.waits_for_members {
        return plan;
    }
    let deadlines = in_sync::deletion_deadlines(snapshot, now);
    let mut requeue = Requeue::default();
    requeue.within(deadlines.values().copied());
    plan.requeue_after = requeue.0;

    let mut binding = stored.clone();
    let Some(status) = &mut binding.status else {
        return plan;
    };
    let blocked = in_sync::update(status, &snapshot.works, &deadlines, now);
    let in_pause = teardown.held.iter().filter(|(_, hold)| hold.is_pause());
    let held = awaited_confirmation(snapshot, Holds::of(snapshot))
        .or_else(|| paused(&in_pause.map(|(cluster, _)| cluster.as_str()).collect()));
    if let Some((state, message)) = held {
        state::set(status, state, &message, now);
    } else if let Some(event) = &blocked {
        state::set(status, WorkloadState::OutOfSync, &event.message, now);
    } else {
        state::set_kept(status, &snapshot.kept_in, now);
    }
    plan.problem_events.extend(blocked);
    if binding != *stored {
        plan.steps.push(step(
            Action::UpdateBindingStatus(binding),
            "the state of a deletion changed",
        ));
    }
    plan
}

/// Returns the plan for a template of which the named `object` has a record that cannot be read. It changes nothing but the state.
pub(crate) fn unreadable(snapshot: &Snapshot<'_>, object: &str, now: Timestamp) -> Plan {
    let Some(stored) = &snapshot.binding else {
        return Plan::default();
    };
    let message = format!(
        "Nothing of it changes, because the annotation {ANNOTATION} of {object} cannot be read. Correct or remove that."
    );
    let mut binding = stored.clone();
    let status = binding.status.get_or_insert_default();
    if condition::find(&status.conditions, READY).is_some_and(|ready| ready.message == message) {
        return Plan::default();
    }
    state::set(status, WorkloadState::ApplyFailed, &message, now);
    let mut plan = Plan::of([step(
        Action::UpdateBindingStatus(binding),
        "a record cannot be read",
    )]);
    plan.problem_events
        .push(crate::output::TemplateEvent::warning(
            "MemoryUnreadable",
            &message,
        ));
    plan
}
