//! Rebalancing: moves replicas when the running pods violate the policy's topology spread constraints.
//!
//! 1. Only a workload at rest is examined. After an application failover it waits for the backoff, because a move could bring about the
//!    next failure.
//! 2. The constraints have to stay violated for `--rebalance-after`. Few replicas then move, as in any other change of the placement.
//! 3. They move back if they do not serve by the timeout, or if no cluster that gains is Ready.
//! 4. The next move starts only if the last one improved the spread, or if the template or the nodes have changed.

use evenkeel_placement::decision::balance::{Balance, Excess, Violation};
use evenkeel_render::{overrides, work};

use super::{solver::Solver, trial::Trial};
use crate::{
    input::failover::GateState,
    memory::{
        ByCluster, TrackedWork,
        moves::{ActiveMove, Attempt, RebalanceState},
    },
    objects::binding::{shares_of, targets_of},
    observe::{
        Facts,
        intent::Intent,
        policy::{is_allowed, rebalances},
    },
};

/// A step of rebalancing, with the clusters that it concerns.
pub struct SkewEvent {
    pub clusters: Vec<String>,
    pub step: SkewStep,
}

/// The texts describe the violation.
pub enum SkewStep {
    Started(String),
    Done,
    Superseded,
    TargetsLost,
    TimedOut,
    Ineffective(String),
    NoMove(String),
}

impl ActiveMove {
    /// Returns the clusters that gain replicas, given the shares that the move began `from`.
    fn gaining<'a>(
        &'a self,
        from: &'a ByCluster<i32>,
    ) -> impl Iterator<Item = (&'a String, &'a i32)> {
        self.to
            .iter()
            .filter(|(name, replicas)| *replicas > from.get(*name).unwrap_or(&0))
    }

    fn event(&self, from: &ByCluster<i32>, step: SkewStep) -> SkewEvent {
        let sources = from
            .iter()
            .filter(|(name, replicas)| *replicas > self.to.get(*name).unwrap_or(&0));
        SkewEvent {
            clusters: sources.map(|(name, _)| name.clone()).collect(),
            step,
        }
    }
}

impl Trial {
    fn divide(&mut self, shares: &ByCluster<i32>) {
        let decision = &mut self.solution.decision;
        decision.clusters = targets_of(shares);
        decision.clusters.retain(|target| target.replicas > 0);
        decision.message = decision.placement();
        self.spec.clusters.clone_from(&decision.clusters);
    }
}

pub(super) fn advance(
    solver: &Solver<'_>,
    intent: &Intent,
    trial: &mut Trial,
) -> Option<SkewEvent> {
    let observed = solver.facts.observed;
    let rules = solver.facts.rules;
    let now = solver.facts.now;
    let delay = if rebalances(&trial.spec) {
        rules.rebalance
    } else {
        None
    };
    let mut state = std::mem::take(&mut trial.causes.memory.rebalance);
    let is_unchanged = !intent.is_placement_new
        && trial.causes.due.is_empty()
        && trial.solution.shortfall.is_none()
        && trial.spec.clusters == intent.binding.spec.clusters;
    let moving = state.moving.take();
    if (delay.is_none() || !is_unchanged)
        && let Some(moving) = moving.as_ref()
    {
        return Some(moving.event(&trial.causes.memory.before.shares, SkewStep::Superseded));
    }
    let delay = delay?;
    let names = || {
        intent
            .binding
            .spec
            .clusters
            .iter()
            .map(|target| &*target.name)
    };
    // No watch event marks the moment when the reports of these clusters start to count.
    trial
        .causes
        .requeue
        .within(names().filter_map(|name| observed.recently_ready.remaining_seconds(name)));
    state.since = state.since.map(|since| since.min(now));
    let is_at_rest = is_unchanged
        && trial.causes.held.is_empty()
        && trial.spec.graceful_eviction_tasks.is_empty()
        && trial.causes.memory.evacuation.left.is_empty()
        && trial.causes.memory.avoided(now).next().is_none()
        && names().all(|name| observed.is_rolled_out(name));
    let event = match moving {
        Some(moving) => watch(solver.facts, moving, &mut state, trial),
        None if is_at_rest => begin(solver, delay, &mut state, trial),
        None => None,
    };
    trial.causes.memory.rebalance = state;
    event
}

fn watch(
    facts: Facts<'_>,
    mut moving: ActiveMove,
    state: &mut RebalanceState,
    trial: &mut Trial,
) -> Option<SkewEvent> {
    let observed = facts.observed;
    let from = trial.causes.memory.before.shares.clone();
    moving.begun = moving.begun.min(facts.now);
    let remaining = facts.remaining(moving.begun, facts.rules.timeout);
    let is_gated = matches!(
        facts.snapshot.failover.gate,
        GateState::FleetUnhealthy | GateState::WarmingUp
    );
    let has_share = |work: &TrackedWork, share: i32| {
        work::replicas(work) >= Some(share.into()) || overrides::has_overrides(work)
    };
    let serves = |(name, share): (&String, &i32)| {
        observed.serves_fully(name)
            && observed
                .work(name)
                .is_some_and(|work| has_share(work, *share))
    };
    let step = if !moving
        .gaining(&from)
        .any(|(name, _)| observed.is_ready(name))
    {
        *state = RebalanceState::default();
        SkewStep::TargetsLost
    } else if moving.gaining(&from).all(serves) {
        (state.since, state.tried) = (Some(facts.now), Some(moving.tried.clone()));
        return Some(moving.event(&from, SkewStep::Done));
    } else if remaining <= 0 && !is_gated {
        (state.since, state.tried) = (
            None,
            Some(Attempt {
                excess: Excess::default(),
                ..moving.tried
            }),
        );
        SkewStep::TimedOut
    } else {
        trial.causes.gated |= is_gated;
        trial.causes.requeue.within([remaining]);
        state.moving = Some(moving);
        return None;
    };
    let is_open = |name: &String| {
        observed.cluster(name).is_some_and(|view| {
            is_allowed(facts.snapshot, &trial.spec, view)
                && (view.ready || from.get(name) <= moving.to.get(name))
        })
    };
    if from.keys().all(is_open) {
        trial.divide(&from);
    }
    Some(moving.event(&from, step))
}

fn begin(
    solver: &Solver<'_>,
    delay: i64,
    state: &mut RebalanceState,
    trial: &mut Trial,
) -> Option<SkewEvent> {
    let facts = solver.facts;
    let remaining = facts.remaining(state.since.unwrap_or(facts.now), delay);
    let is_due = remaining <= 0 && facts.snapshot.failover.gate == GateState::Open;
    // A tenth of the replicas move at a time, but between 1 and 20.
    let batch = u64::try_from(trial.spec.replicas / 10)
        .unwrap_or(0)
        .clamp(1, 20);
    let Violation {
        excess,
        cells,
        better,
        message,
    } = match solver.balance(&trial.spec, if is_due { batch } else { 0 }) {
        Balance::Violated(violation) => violation,
        Balance::Kept => {
            *state = RebalanceState::default();
            return None;
        }
        // This is usual right after a move, so the last attempt is kept.
        Balance::Unknown => return None,
    };
    let tried = Attempt {
        excess,
        cells,
        generation: facts.info.generation,
    };
    let was_ineffective = state.tried.as_ref().is_some_and(|before| {
        (before.cells, before.generation) == (cells, tried.generation) && before.excess <= excess
    });
    if was_ineffective && state.since.is_none() {
        return None;
    }
    state.since.get_or_insert(facts.now);
    trial.causes.requeue.within([remaining]);
    let held = |step| {
        Some(SkewEvent {
            clusters: shares_of(&trial.spec.clusters).into_keys().collect(),
            step,
        })
    };
    match better {
        _ if remaining > 0 => None,
        _ if was_ineffective => state.since.take().and(held(SkewStep::Ineffective(message))),
        _ if !is_due => {
            trial.causes.gated = true;
            None
        }
        None => {
            (state.since, state.tried) = (None, Some(tried));
            held(SkewStep::NoMove(message))
        }
        Some(better) => {
            let from = shares_of(&trial.spec.clusters);
            let moving = ActiveMove {
                begun: facts.now,
                to: shares_of(&better),
                tried,
            };
            if !moving
                .gaining(&from)
                .any(|(name, _)| facts.observed.is_ready(name))
            {
                return None;
            }
            trial.divide(&moving.to);
            let event = moving.event(&from, SkewStep::Started(message));
            state.moving = Some(moving);
            trial.causes.memory.before.shares = from;
            Some(event)
        }
    }
}
