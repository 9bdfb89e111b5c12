//! Report: what do users read? This pass turns the typed results of the others into sentences, conditions and events.

pub mod conditions;
pub mod decision;
mod depends_on;
pub mod events;
pub(crate) mod holds;
pub(crate) mod in_sync;
pub mod mismatch;
pub mod moves;
pub mod placements;
pub(crate) mod problem;
pub mod remarks;
pub mod rollout;
pub mod shortages;
pub(crate) mod state;
pub mod status;
pub mod template;
mod unplaced;
pub mod waits;
mod whole_numbers;

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::state::WorkloadState;

use self::{conditions::Delivery, rollout::RolloutPlan};
use crate::{
    deliver::Writes,
    input::failover::GateState,
    observe::Facts,
    output::Plan,
    pace::Pace,
    place::Placed,
    revise::{Revision, rollout::Outcome},
    wait::Wait,
};

/// Starts a plan, without writes, with the events of a placement and its pace.
pub(crate) fn begin(facts: Facts<'_>, placed: &Placed, pace: &Pace<'_>) -> Plan {
    let goal = &placed.goal;
    let is_limited = facts.snapshot.failover.gate == GateState::RateLimited;
    Plan {
        evictions: moves::events(facts, goal, pace),
        outcome: Some(placed.decision().reason),
        requeue_after: goal
            .causes
            .requeue
            .0
            .into_iter()
            .chain(pace.requeue.0)
            .min(),
        // What begins in spite of the rate limit would have left anyway.
        started: if is_limited { 0 } else { goal.started() },
        gated: goal.causes.gated,
        ..Plan::default()
    }
}

/// What the status of a binding says besides the reports of its Works.
#[derive(Default)]
pub(crate) struct Progress {
    pub delivery: Delivery,
    /// The replicas of each Work that the plan creates, by cluster.
    pub created: BTreeMap<String, Option<i64>>,
    /// The same for each Work whose spec it changes.
    pub updated: BTreeMap<String, Option<i64>>,
    /// The clusters whose Work is kept from the template's latest change.
    pub kept: BTreeSet<String>,
    /// A sentence for each copy that waits to go or to shrink.
    pub moving: Vec<String>,
    /// The same in short, or why no move begins.
    pub waits: Option<String>,
    pub unplaced: Option<String>,
    /// Whether a move may be due that the warm-up keeps from being tried.
    pub is_untried: bool,
    pub earlier_selectors: BTreeMap<String, String>,
    /// The clusters in which the suspension of a workload keeps the object from its latest change.
    pub frozen: BTreeSet<String>,
    pub rollout: RolloutPlan,
    /// The state that a hold gives the template.
    pub held: Option<(WorkloadState, String)>,
    /// The first object that a cluster lacks although the workload uses it, in words.
    pub lacking: Option<(WorkloadState, String)>,
    pub listed_waits: Vec<evenkeel_shared::binding::BindingWait>,
}

impl Progress {
    /// Also moves the writes and their events into the plan.
    pub(crate) fn of(
        facts: Facts<'_>,
        placed: &Placed,
        revision: &Revision<'_>,
        pace: &Pace<'_>,
        writes: Writes,
        rollout: Outcome<'_>,
        plan: &mut Plan,
    ) -> Self {
        let held = holds::of_placed(facts, pace, &writes);
        let mut rollout = RolloutPlan::of(facts, rollout);
        let mut delivery = Delivery {
            targets: pace.targets.iter().map(ToString::to_string).collect(),
            outdated: writes.updated.keys().cloned().collect(),
            errors: facts.snapshot.rejected.clone(),
            held: BTreeSet::new(),
            staged: writes.staged,
            job: revision.job.clone(),
        };
        let awaited = depends_on::awaited_state(&facts.info.kind, &writes.kept);
        let kept = writes.kept.keys().cloned().collect();
        let mut frozen = BTreeSet::new();
        for (cluster, keep) in writes.kept {
            match keep {
                Wait::Quota => {
                    delivery.held.insert(cluster);
                }
                Wait::SuspendedUser => {
                    frozen.insert(cluster);
                }
                _ => delivery
                    .errors
                    .extend(keep.error().map(|error| (cluster, error))),
            }
        }
        delivery
            .errors
            .retain(|cluster, _| pace.targets.contains(cluster.as_str()));
        delivery.outdated.extend(delivery.errors.keys().cloned());
        if rollout.state.is_none() {
            rollout.state = awaited;
        }
        let waiting = depends_on::state(&facts.info.kind, &facts.snapshot.order.prerequisites);
        rollout.state = waiting
            .into_iter()
            .chain(rollout.state)
            .min_by_key(|(state, _)| *state);
        plan.steps
            .extend(writes.steps.into_iter().chain(rollout.steps.drain(..)));
        plan.problem_events = writes
            .detached
            .iter()
            .map(moves::claims_event)
            .chain(writes.events)
            .collect();
        plan.rollout_events = std::mem::take(&mut rollout.events);
        plan.requeue_after = plan
            .requeue_after
            .into_iter()
            .chain(rollout.requeue_after)
            .min();

        let causes = &placed.goal.causes;
        Self {
            delivery,
            created: writes.created,
            updated: writes.updated,
            kept,
            moving: moves::describe(&facts.info.kind, pace),
            waits: moves::summary(pace).or_else(|| placed.problem.clone()),
            unplaced: placed.problem.clone(),
            is_untried: facts.snapshot.failover.gate == GateState::WarmingUp
                && (causes.gated
                    || !causes.memory.stuck.is_empty()
                    || !causes.memory.timers.is_empty()),
            earlier_selectors: writes.earlier_selectors,
            frozen,
            held,
            listed_waits: waits::list(&placed.goal, revision, pace),
            lacking: state::of_lacking(&facts.snapshot.lacking),
            rollout,
        }
    }
}
