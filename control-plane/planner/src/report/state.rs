//! Sums the conditions of a binding up in its `Ready` condition, whose reason is the template's state.

use std::collections::BTreeMap;

use evenkeel_interpreter::rejection;
use evenkeel_placement::decision::reason;
use evenkeel_render::text::join_truncated;
use evenkeel_shared::{
    binding::{AggregatedStatusItem, ResourceBindingStatus},
    condition, confirmed,
    delivery::IN_SYNC,
    moves::MOVING,
    state::WorkloadState as State,
    well_known::{self, DEGRADED, FULLY_APPLIED, INTERPRETED, READY, SCHEDULED},
    work::Health,
};
use jiff::Timestamp;

use super::{
    conditions::{Delivery, Problems},
    problem::{self, Cause},
};
use crate::{input::Lacking, objects::quota::QUOTA_EXCEEDED};

/// What decides on a state, besides the binding's status.
pub(crate) struct Facts<'a> {
    pub delivery: &'a Delivery,
    pub problems: &'a Problems,
    pub rollout: Option<(State, String)>,
    pub held: Option<(State, String)>,
    /// Whether the template is a job or a Pod that has ended.
    pub is_finished: bool,
    pub is_ready: &'a dyn Fn(&str) -> bool,
    /// The clusters that a suspension keeps from the latest change.
    pub suspended: Vec<String>,
    /// Why the policy is not satisfied, in fewer words than the `Scheduled` condition has.
    pub unplaced: Option<String>,
    pub lacking: Option<(State, String)>,
    /// Why the control plane has rejected a write of the last plan that was not of a Work.
    pub rejected: Option<String>,
    /// What the move or the failover waits for.
    pub waits: Option<String>,
}

/// Sets the `Ready` condition from the other conditions of a binding.
pub(crate) fn update(status: &mut ResourceBindingStatus, mut facts: Facts<'_>, now: Timestamp) {
    let held = facts.held.take();
    let (mut state, mut message) = judge(status, facts);
    if let Some(awaited) = awaited_confirmation(status) {
        // A failure matters more than a move that it may have caused, but `confirm` would end that move's wait too.
        if state.needs_person() {
            message = format!("{message} {awaited}");
        } else {
            state = State::AwaitingConfirmation;
            message = awaited;
        }
    }
    // A hold explains every state that would end by itself.
    if let Some(held) = held
        && !(state < held.0 && state.needs_person())
    {
        (state, message) = held;
    }
    set(status, state, &message, now);
}

/// Says what the object does not do without a person. An address may still come by itself, and `Never` is an order to stay.
fn awaited_confirmation(status: &ResourceBindingStatus) -> Option<String> {
    let mut clusters_by_wait: BTreeMap<(&str, &str), Vec<String>> = BTreeMap::new();
    for wait in status
        .waits
        .iter()
        .filter(|wait| confirmed::is_about_data(&wait.reason))
    {
        let clusters = clusters_by_wait
            .entry((&wait.reason, &wait.message))
            .or_default();
        clusters.push(wait.cluster_name.clone());
    }
    if clusters_by_wait.is_empty() {
        return None;
    }
    let mut sentences = Vec::new();
    for ((reason, message), mut clusters) in clusters_by_wait {
        clusters.dedup();
        if reason == confirmed::ABANDONED {
            sentences.push(format!("It {message}."));
        } else {
            sentences.push(format!("In {}, it {message}.", join_truncated(clusters)));
        }
    }
    Some(sentences.join(" "))
}

/// Returns the state of a workload whose clusters lack an object that it uses.
pub(super) fn of_lacking(lacking: &[Lacking]) -> Option<(State, String)> {
    let worst = lacking.iter().min_by_key(|lacking| lacking.is_on_its_way)?;
    let same = lacking.iter().filter(|other| other.object == worst.object);
    let clusters = join_truncated(same.map(|other| other.cluster.clone()).collect());
    let object = &worst.object;
    if worst.is_hook && worst.is_on_its_way {
        return Some((
            State::Progressing,
            format!("It waits for {object} to complete in {clusters}."),
        ));
    }
    if worst.is_hook {
        let retry = super::waits::RETRY_HOOK;
        return Some((
            State::OutOfSync,
            format!("It runs without {object}, which has failed in {clusters}. {retry}."),
        ));
    }
    if worst.is_on_its_way {
        return Some((
            State::Progressing,
            format!("{object} has yet to be applied in {clusters}."),
        ));
    }
    Some((
        State::OutOfSync,
        format!(
            "Its pods run without {object} in {clusters}: no policy delivers that there, or the member rejects it."
        ),
    ))
}

/// Sets the `Ready` condition. Its time is that of the last change of the state.
pub(crate) fn set(status: &mut ResourceBindingStatus, state: State, message: &str, now: Timestamp) {
    let is_ready = if state == State::Healthy {
        "True"
    } else {
        "False"
    };
    let desired = condition::new(READY, is_ready, &state.to_string(), message, now);
    match status
        .conditions
        .iter_mut()
        .find(|condition| condition.type_ == READY)
    {
        Some(current) if current.reason == desired.reason => current.message = desired.message,
        Some(current) => *current = desired,
        None => status.conditions.push(desired),
    }
}

/// Says why clusters keep the object of a binding that is being deleted, unless a deletion is blocked.
pub(crate) fn set_kept(
    status: &mut ResourceBindingStatus,
    kept_in: &BTreeMap<String, crate::input::KeptFor>,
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
fn hindrance(item: &AggregatedStatusItem) -> Option<Cause<'_>> {
    let mut conditions = item.status.as_ref()?["conditions"].as_array()?.iter();
    conditions.find_map(|condition| match condition["reason"].as_str()? {
        "DeploymentPaused" => Some(Cause::Paused),
        "InsufficientPods" => Some(Cause::BudgetExhausted),
        reason if condition["type"] == "Ready" && condition["status"] == "False" => Some(
            Cause::SaysUnready(condition["message"].as_str().unwrap_or(reason)),
        ),
        _ => None,
    })
}

fn judge(status: &ResourceBindingStatus, facts: Facts<'_>) -> (State, String) {
    let Facts {
        delivery,
        problems,
        is_ready,
        is_finished,
        ..
    } = facts;
    let find = |type_: &str, value: &str| {
        condition::find(&status.conditions, type_).filter(|condition| condition.status == value)
    };
    let because = |state: State, type_: &str, value: &str| {
        find(type_, value).map(|condition| (state, condition.message.clone()))
    };
    let unapplied = |state: State, holds: bool| {
        if holds {
            because(state, FULLY_APPLIED, "False")
        } else {
            None
        }
    };
    let unscheduled = find(SCHEDULED, "False").map(|condition| {
        let state = match condition.reason.as_str() {
            reason::SUSPENDED => State::Suspended,
            QUOTA_EXCEEDED if !status.aggregated_status.is_empty() => State::QuotaExceeded,
            _ => State::Unplaced,
        };
        (
            state,
            facts.unplaced.unwrap_or_else(|| condition.message.clone()),
        )
    });
    let has_failed_script = find(INTERPRETED, "False")
        .is_some_and(|condition| condition.reason == well_known::REASON_SCRIPT_FAILED);
    let unhealthy = status.aggregated_status.iter().filter(|item| {
        item.health == Some(Health::Unhealthy) && delivery.targets.contains(&item.cluster_name)
    });
    let rejections: Vec<_> = unhealthy
        .clone()
        .filter(|_| !is_finished)
        .filter_map(|item| {
            Some((
                item.cluster_name.as_str(),
                rejection(item.status.as_ref()?)?,
            ))
        })
        .collect();
    let rejected = rejections
        .iter()
        .map(|(cluster, why)| (*cluster, Cause::ControllerFails(why)));
    let (state, usual) = if is_finished {
        (State::Degraded, Cause::Failed)
    } else {
        (State::Progressing, Cause::Unhealthy)
    };
    let unhealthy = unhealthy.map(|item| {
        (
            item.cluster_name.as_str(),
            hindrance(item).filter(|_| !is_finished).unwrap_or(usual),
        )
    });
    let not_ready = delivery
        .targets
        .iter()
        .filter(|name| !is_ready(name))
        .map(|name| (name.as_str(), Cause::NotReady));
    // What a failover waits for matters as much as its cause.
    let not_ready = problem::describe(not_ready).map(|message| {
        match facts
            .waits
            .as_ref()
            .or(facts.rollout.as_ref().map(|(_, message)| message))
        {
            Some(waits) => format!("{message} {waits}"),
            None => message,
        }
    });
    let suspended = facts
        .suspended
        .iter()
        .map(|name| (name.as_str(), Cause::Suspended));
    let found = [
        facts.rollout,
        unscheduled,
        because(State::ApplyFailed, INTERPRETED, "False").filter(|_| has_failed_script),
        unapplied(State::ApplyFailed, problems.has_failure),
        facts
            .rejected
            .map(|why| (State::ApplyFailed, format!("The control plane {why}"))),
        because(State::Degraded, DEGRADED, "True"),
        Some(State::Degraded).zip(problem::describe(rejected)),
        because(State::OutOfSync, IN_SYNC, "False"),
        facts.lacking,
        Some(State::ClusterNotReady).zip(not_ready),
        because(State::Moving, MOVING, "True")
            .map(|(state, all)| (state, facts.waits.unwrap_or(all))),
        unapplied(State::FollowsRollout, !delivery.staged.is_empty()),
        Some(State::Suspended).zip(problem::describe(suspended)),
        unapplied(
            State::Progressing,
            !delivery.targets.is_empty() || !status.aggregated_status.is_empty(),
        ),
        Some(state).zip(problem::describe(unhealthy)),
    ];
    let first = found.into_iter().flatten().min_by_key(|(state, _)| *state);
    first.unwrap_or((State::Healthy, String::new()))
}
