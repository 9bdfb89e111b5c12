//! Rebalancing: moves replicas when the running pods violate the policy's topology spread constraints.
//!
//! 1. Only a stable workload is examined: it is rolled out everywhere, has no evictions, and its placement is unchanged. After an
//!    application failover it waits for the backoff, because a move could bring about the next failure.
//! 2. The constraints have to stay violated for `--rebalance-after`.
//! 3. Few replicas move at a time. The target clusters scale up first, and the sources scale down once those are healthy.
//! 4. Any other change of the placement cancels the move, and so do the deletion of a target cluster and the loss of all that gain.
//! 5. The next move starts only if the last one improved the spread. Otherwise, or if no improving move is found, nothing moves
//!    until the template or the fleet's nodes change. This prevents oscillation.
//!
//! The state is stored on the binding, so a restart of the control plane neither loses nor repeats a move.

use std::collections::BTreeMap;

use evenkeel_placement::decision::balance::{Balance, Excess, Violation};
use evenkeel_shared::{
    binding::{ResourceBinding, ResourceBindingSpec, TargetCluster},
    condition,
    placement::Rebalance,
};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::scheduler::Scheduler;
use crate::failover::{
    FailoverState, GateState, SPREAD_REASON, backoff,
    eviction::{AdjustedDecision, EvictionEvent, RebalanceStage, Transition},
    observed::ObservedState,
};

/// On a binding: the [`RebalanceState`] as JSON.
pub const ANNOTATION: &str = "placement.evenkeel.io/rebalance";

/// Replicas by cluster.
type Shares = BTreeMap<String, i32>;

/// The rebalancing state of a binding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RebalanceState {
    /// When the violation was first seen, or when the last move ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<Timestamp>,
    /// The move in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    moving: Option<ActiveMove>,
    /// The last attempt. Another move starts only if the violation is smaller, or the cells or the template changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    tried: Option<Attempt>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ActiveMove {
    begun: Timestamp,
    from: Shares,
    to: Shares,
    tried: Attempt,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Attempt {
    excess: Excess,
    /// A hash of the cells, the constraints and the replica count at the time of the attempt.
    cells: u64,
    generation: i64,
}

fn shares(clusters: &[TargetCluster]) -> Shares {
    let shares = clusters.iter();
    shares
        .map(|target| (target.name.clone(), target.replicas))
        .collect()
}

fn targets(shares: &Shares) -> Vec<TargetCluster> {
    let given = shares.iter().filter(|(_, replicas)| **replicas > 0);
    given
        .map(|(name, &replicas)| TargetCluster {
            name: name.clone(),
            replicas,
            ..TargetCluster::default()
        })
        .collect()
}

impl ActiveMove {
    /// Returns the replicas during the move: the targets have scaled up, and the sources have not scaled down.
    fn surge(&self) -> Shares {
        let mut all = self.from.clone();
        for (name, &replicas) in &self.to {
            let share = all.entry(name.clone()).or_default();
            *share = replicas.max(*share);
        }
        all
    }

    fn gaining(&self) -> impl Iterator<Item = &str> {
        let has = |name: &String| self.from.get(name).copied().unwrap_or(0);
        let gaining = self.to.iter();
        gaining
            .filter(move |(name, replicas)| **replicas > has(name))
            .map(|(name, _)| name.as_str())
    }

    /// Returns whether a cluster that gains replicas is Ready.
    fn can_proceed(&self, observed: ObservedState<'_>) -> bool {
        (self.gaining()).any(|name| observed.cluster(name).is_some_and(|view| view.ready))
    }

    fn source_names(&self) -> String {
        let gets = |name: &String| self.to.get(name).copied().unwrap_or(0);
        let source_names = self.from.iter();
        let names: Vec<&str> = source_names
            .filter(|(name, replicas)| **replicas > gets(name))
            .map(|(name, _)| name.as_str())
            .collect();
        names.join(", ")
    }

    fn event(&self, stage: RebalanceStage, message: String) -> EvictionEvent {
        EvictionEvent {
            cluster: self.source_names(),
            transition: Transition::Rebalance(stage),
            reason: SPREAD_REASON.to_owned(),
            message,
        }
    }
}

impl RebalanceState {
    /// Reads the state from a binding. A missing or malformed annotation yields the default.
    pub fn read(binding: &ResourceBinding) -> Self {
        let annotations = binding.metadata.annotations.as_ref();
        annotations
            .and_then(|annotations| annotations.get(ANNOTATION))
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default()
    }

    fn write(&self, binding: &mut ResourceBinding) {
        let annotations = &mut binding.metadata.annotations;
        if *self != Self::default() {
            if let Ok(text) = serde_json::to_string(self) {
                let annotations = annotations.get_or_insert_default();
                annotations.insert(ANNOTATION.to_owned(), text);
            }
        } else if let Some(all) = annotations {
            all.remove(ANNOTATION);
            // The store drops an empty map, and the binding must equal what is read back.
            if all.is_empty() {
                *annotations = None;
            }
        }
    }

    /// Clamps the timestamps to `now`, in case the clock was set back.
    fn clamp_to(&mut self, now: Timestamp) {
        self.since = self.since.map(|since| since.min(now));
        if let Some(moving) = &mut self.moving {
            moving.begun = moving.begun.min(now);
        }
    }

    /// Restores the clusters from before a move, so that scheduling and failover ignore the surge replicas.
    pub fn remove_surge(&self, binding: &mut ResourceBinding) {
        if let Some(moving) = &self.moving {
            binding.spec.clusters = targets(&moving.from);
        }
    }
}

/// Cancels a move and clears the state, for a binding that is not scheduled again.
pub fn cancel(binding: &mut ResourceBinding) {
    RebalanceState::read(binding).remove_surge(binding);
    RebalanceState::default().write(binding);
}

/// Returns whether a move is in progress.
pub fn is_in_progress(binding: &ResourceBinding) -> bool {
    RebalanceState::read(binding).moving.is_some()
}

/// Returns whether the policy of a binding asks for rebalancing.
pub(crate) fn is_enabled(spec: &ResourceBindingSpec) -> bool {
    spec.placement.as_ref().is_some_and(|placement| {
        let spreads = !placement.topology_spread_constraints.is_empty()
            || placement.inherit_topology_spread_constraints;
        spreads && placement.rebalance != Some(Rebalance::Never)
    })
}

/// Returns how many replicas move at a time: a tenth of them, but between 1 and 20.
fn batch_size(replicas: i32) -> u64 {
    u64::try_from(replicas / 10).unwrap_or(0).clamp(1, 20)
}

/// Adjusts a decision for rebalancing. The binding must have its clusters without surge replicas.
pub(super) fn adjust(
    binding: &mut ResourceBinding,
    mut state: RebalanceState,
    mut adjusted: AdjustedDecision,
    placement_changed: bool,
    observed: ObservedState<'_>,
    failover: FailoverState,
    scheduler: &Scheduler<'_>,
) -> AdjustedDecision {
    let delay = failover
        .rules
        .rebalance
        .filter(|_| is_enabled(&binding.spec));
    let is_stable = !placement_changed
        && adjusted.started == 0
        && adjusted.decision.scheduled
        && adjusted.decision.clusters == binding.spec.clusters
        && binding.spec.graceful_eviction_tasks.is_empty();
    state.clamp_to(condition::whole_second(observed.now));
    if let Some(moving) = state.moving.take() {
        let stays = |name: &str| observed.cluster(name).is_some_and(|view| !view.terminating);
        let why = if delay.is_none() || !is_stable || !moving.to.keys().all(|name| stays(name)) {
            Some("the placement changed during the move")
        } else {
            (!moving.can_proceed(observed)).then_some("no cluster that gains replicas is Ready")
        };
        if let Some(why) = why {
            adjusted
                .events
                .push(moving.event(RebalanceStage::Cancelled, why.to_owned()));
            state = RebalanceState::default();
        } else {
            continue_move(&mut state, moving, &mut adjusted, observed, failover);
        }
    } else if let Some(delay) = delay {
        let mut names = binding.spec.clusters.iter().map(|target| &*target.name);
        let has_failed = !backoff::avoided(binding, observed.now).is_empty();
        if is_stable && !has_failed && names.all(|name| observed.is_rolled_out(name)) {
            start_move(
                &mut state,
                &mut adjusted,
                binding,
                delay,
                observed,
                failover,
                scheduler,
            );
        }
    } else {
        state = RebalanceState::default();
    }
    // No watch event marks the moment when the reports of these clusters start to count.
    let waited_for = adjusted
        .decision
        .clusters
        .iter()
        .filter(|_| delay.is_some());
    let remaining =
        waited_for.filter_map(|target| observed.recently_ready.remaining_seconds(&target.name));
    if let Some(remaining) = remaining.min() {
        adjusted.requeue_within(remaining);
    }
    state.write(binding);
    adjusted
}

/// Completes a move once all new replicas are healthy, and cancels it after the timeout.
fn continue_move(
    state: &mut RebalanceState,
    moving: ActiveMove,
    adjusted: &mut AdjustedDecision,
    observed: ObservedState<'_>,
    failover: FailoverState,
) {
    let elapsed = observed.now.as_second() - moving.begun.as_second();
    let remaining = failover.rules.timeout - elapsed.max(0);
    // No replicas are removed while the health reports cannot be trusted.
    let is_gated = matches!(
        failover.gate,
        GateState::FleetUnhealthy | GateState::WarmingUp
    );
    if !is_gated && moving.gaining().all(|name| observed.serves_fully(name)) {
        adjusted.decision.clusters = targets(&moving.to);
        let message = "all new replicas are healthy".to_owned();
        adjusted
            .events
            .push(moving.event(RebalanceStage::Done, message));
        state.since = Some(condition::whole_second(observed.now));
        state.tried = Some(moving.tried);
    } else if !is_gated && remaining <= 0 {
        let message = "the new replicas did not become healthy in time".to_owned();
        adjusted
            .events
            .push(moving.event(RebalanceStage::Cancelled, message));
        state.since = None;
        state.tried = Some(Attempt {
            excess: Excess::default(),
            ..moving.tried
        });
    } else {
        adjusted.decision.clusters = targets(&moving.surge());
        adjusted.gated |= is_gated;
        if remaining > 0 {
            adjusted.requeue_within(remaining);
        }
        state.moving = Some(moving);
    }
}

/// Checks the spread, and starts a move if the constraints have been violated for long enough.
fn start_move(
    state: &mut RebalanceState,
    adjusted: &mut AdjustedDecision,
    binding: &ResourceBinding,
    delay: i64,
    observed: ObservedState<'_>,
    failover: FailoverState,
    scheduler: &Scheduler<'_>,
) {
    let violation = match scheduler.balance(binding, 0) {
        Balance::Violated(violation) => violation,
        Balance::Kept => {
            *state = RebalanceState::default();
            return;
        }
        // This is usual right after a move, so the last attempt is kept.
        Balance::Unknown => return,
    };
    let Violation { excess, cells, .. } = violation;
    let tried = Attempt {
        excess,
        cells,
        generation: observed.generation,
    };
    let was_ineffective = |before: &Attempt| {
        let same = (before.cells, before.generation) == (tried.cells, tried.generation);
        same && before.excess <= tried.excess
    };
    if state.tried.as_ref().is_some_and(was_ineffective) {
        // Right after a move, the agents may not have reported the new pod locations yet.
        if let Some(since) = state.since {
            let remaining = delay - (observed.now.as_second() - since.as_second()).max(0);
            if remaining > 0 {
                adjusted.requeue_within(remaining);
            } else {
                state.since = None;
                let why = "the last move did not improve the spread";
                adjusted.events.push(held_event(binding, &violation, why));
            }
        }
        return;
    }
    let since = state
        .since
        .get_or_insert_with(|| condition::whole_second(observed.now));
    let remaining = delay - (observed.now.as_second() - since.as_second()).max(0);
    if remaining > 0 {
        adjusted.requeue_within(remaining);
        return;
    }
    if failover.gate != GateState::Open {
        adjusted.gated = true;
        return;
    }
    let better = match scheduler.balance(binding, batch_size(binding.spec.replicas)) {
        Balance::Violated(Violation { better, .. }) => better,
        Balance::Unknown | Balance::Kept => return,
    };
    let Some(better) = better else {
        let why = "found no move that improves the spread";
        adjusted.events.push(held_event(binding, &violation, why));
        state.since = None;
        state.tried = Some(tried);
        return;
    };
    let moving = ActiveMove {
        begun: condition::whole_second(observed.now),
        from: shares(&binding.spec.clusters),
        to: shares(&better),
        tried,
    };
    if !moving.can_proceed(observed) {
        return;
    }
    adjusted.decision.clusters = targets(&moving.surge());
    adjusted
        .events
        .push(moving.event(RebalanceStage::Started, violation.message));
    adjusted.started += 1;
    adjusted.requeue_within(failover.rules.timeout);
    state.moving = Some(moving);
}

/// Returns the event for a violation that stays until the template or the nodes change. It is recorded once.
fn held_event(binding: &ResourceBinding, violation: &Violation, why: &str) -> EvictionEvent {
    let names = binding.spec.clusters.iter();
    let names: Vec<&str> = names.map(|target| target.name.as_str()).collect();
    EvictionEvent {
        cluster: names.join(", "),
        transition: Transition::Rebalance(RebalanceStage::Held),
        reason: SPREAD_REASON.to_owned(),
        message: format!("{}; {why}", violation.message),
    }
}
