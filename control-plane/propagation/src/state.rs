//! Sums the conditions of a binding up in its `Ready` condition, whose reason is the template's state.

use std::collections::BTreeMap;

use evenkeel_interpreter::rejection;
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

/// Says why clusters keep the object of a binding that is being deleted, unless a deletion is blocked.
pub(crate) fn set_kept(
    status: &mut ResourceBindingStatus,
    kept_in: &BTreeMap<String, String>,
    now: Timestamp,
) {
    if !kept_in.is_empty() && condition::find(&status.conditions, IN_SYNC).is_none() {
        let clusters = join_truncated(
            kept_in
                .iter()
                .map(|(cluster, why)| format!("{cluster} ({why})"))
                .collect(),
        );
        set(
            status,
            State::Progressing,
            &format!("It is being deleted, and stays in {clusters}."),
            now,
        );
    }
}

/// Returns why a member's controller does not get on with an object that it has not rejected.
fn hindrance(item: &AggregatedStatusItem) -> Option<&'static str> {
    let mut conditions = item.status.as_ref()?["conditions"].as_array()?.iter();
    conditions.find_map(|one| match one["reason"].as_str()? {
        "DeploymentPaused" => Some("the Deployment is paused there"),
        "InsufficientPods" => {
            Some("it has fewer healthy pods than the budget requires, and allows no eviction")
        }
        _ => None,
    })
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
    let unhealthy = (status.aggregated_status.iter()).filter(|item| {
        item.health == Some(Health::Unhealthy) && delivery.targets.contains(&item.cluster_name)
    });
    let rejected = (unhealthy.clone()).filter_map(|item| {
        Some(format!(
            "{} ({})",
            item.cluster_name,
            rejection(item.status.as_ref()?)?
        ))
    });
    let describe = |item: &AggregatedStatusItem| match hindrance(item) {
        Some(why) => format!("{} ({why})", item.cluster_name),
        None => item.cluster_name.clone(),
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
    let unhealthy = unhealthy.map(describe).collect();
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
        named(
            State::Degraded,
            "Its controller reports a failure in",
            rejected.filter(|_| !facts.is_finished).collect(),
        ),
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
