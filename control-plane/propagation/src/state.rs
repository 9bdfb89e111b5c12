//! Sums the conditions of a binding up in its `Ready` condition, whose reason is the template's state.

use evenkeel_placement::decision::reason;
use evenkeel_shared::{
    binding::{AggregatedStatusItem, ResourceBindingStatus},
    condition,
    delivery::IN_SYNC,
    moves::MOVING,
    state::WorkloadState as State,
    well_known::{self, DEGRADED, FULLY_APPLIED, INTERPRETED, READY, SCHEDULED},
    work::Health,
};
use jiff::Timestamp;

use crate::status::{Delivery, Problems, join_truncated};

/// What decides on a state, besides the binding's status.
pub(crate) struct Facts<'a> {
    pub delivery: &'a Delivery,
    pub problems: &'a Problems,
    pub rollout: Option<(State, String)>,
    /// Whether the template is a Job or a Pod that has ended.
    pub is_finished: bool,
    pub is_ready: &'a dyn Fn(&str) -> bool,
    /// The clusters that a suspension keeps from the latest change.
    pub suspended: Vec<String>,
}

/// Sets the `Ready` condition from the other conditions of a binding.
pub(crate) fn update(status: &mut ResourceBindingStatus, facts: Facts<'_>, now: Timestamp) {
    let (state, message) = judge(status, facts);
    set(status, state, &message, now);
}

/// Sets the `Ready` condition. Its time is that of the last change of the state.
pub(crate) fn set(status: &mut ResourceBindingStatus, state: State, message: &str, now: Timestamp) {
    let is_ready = if state == State::Healthy {
        "True"
    } else {
        "False"
    };
    let desired = condition::new(READY, is_ready, &state.to_string(), message, now);
    match status.conditions.iter_mut().find(|one| one.type_ == READY) {
        Some(current) if current.reason == desired.reason => current.message = desired.message,
        Some(current) => *current = desired,
        None => status.conditions.push(desired),
    }
}

fn judge(status: &ResourceBindingStatus, facts: Facts<'_>) -> (State, String) {
    let Facts {
        delivery,
        problems,
        is_ready,
        ..
    } = facts;
    let find = |type_: &str, value: &str| {
        condition::find(&status.conditions, type_).filter(|one| one.status == value)
    };
    let because = |state: State, type_: &str, value: &str| {
        find(type_, value).map(|one| (state, one.message.clone()))
    };
    let named = |state: State, text: &str, clusters: Vec<String>| {
        (!clusters.is_empty()).then(|| (state, format!("{text} {}.", join_truncated(clusters))))
    };
    let reporting = |holds: fn(&AggregatedStatusItem) -> bool| {
        let items = status.aggregated_status.iter().filter(|item| holds(item));
        let targets = items.filter(|item| delivery.targets.contains(&item.cluster_name));
        targets.map(|item| item.cluster_name.clone()).collect()
    };
    let is_suspended = find(SCHEDULED, "False").is_some_and(|one| one.reason == reason::SUSPENDED);
    let has_failed_script = find(INTERPRETED, "False")
        .is_some_and(|one| one.reason == well_known::REASON_SCRIPT_FAILED);
    let unapplied =
        |state: State, holds: bool| because(state, FULLY_APPLIED, "False").filter(|_| holds);
    let not_ready = delivery
        .targets
        .iter()
        .filter(|name| !is_ready(name))
        .cloned();
    let unhealthy = reporting(|item| item.health == Some(Health::Unhealthy));
    let found = [
        facts.rollout,
        because(
            if is_suspended {
                State::Suspended
            } else {
                State::Unplaced
            },
            SCHEDULED,
            "False",
        ),
        because(State::ApplyFailed, INTERPRETED, "False").filter(|_| has_failed_script),
        unapplied(State::ApplyFailed, problems.has_failure),
        because(State::Degraded, DEGRADED, "True"),
        because(State::OutOfSync, IN_SYNC, "False"),
        named(
            State::ClusterNotReady,
            "Its state is not known in",
            not_ready.collect(),
        )
        .map(|(state, message)| {
            // What a failover waits for matters more than its cause.
            let moving = find(MOVING, "True").map(|one| format!("{message} {}", one.message));
            (state, moving.unwrap_or(message))
        }),
        because(State::Moving, MOVING, "True"),
        unapplied(State::FollowsRollout, !delivery.staged.is_empty()),
        named(
            State::Suspended,
            "The latest change is not dispatched to",
            facts.suspended,
        ),
        unapplied(
            State::Progressing,
            !delivery.targets.is_empty() || !status.aggregated_status.is_empty(),
        ),
        if facts.is_finished {
            named(State::Degraded, "It has failed in", unhealthy)
        } else {
            named(State::Progressing, "It is not healthy in", unhealthy)
        },
    ];
    let first = found.into_iter().flatten().min_by_key(|(state, _)| *state);
    first.unwrap_or((State::Healthy, String::new()))
}
