//! Finds the clusters to which a workload goes back: those whose eviction has lost its cause, and those that a FleetUpgrade has drained.
//!
//! A fresh placement would not do for those, because it may choose a cluster without the workload's volumes.

use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBindingSpec, TargetCluster},
    policy::PurgeMode,
    work::Health,
};

use super::{Cause, Due};
use crate::{
    input::failover::{
        APPLICATION_PRODUCER, FailoverRules, GateState, PLACEMENT_PRODUCER, PREEMPTION_PRODUCER,
        TAINT_PRODUCER,
    },
    memory::moves::MoveMemory,
    objects::binding::{self, has},
    observe::{
        Facts,
        capacity::has_room,
        policy::{is_allowed, is_closed, tolerates},
        state::ObservedState,
        tasks::{self, has_handed_over, has_joined, remaining_seconds},
    },
};

pub(super) fn due(facts: Facts<'_>, spec: &ResourceBindingSpec, memory: &MoveMemory) -> Vec<Due> {
    let preemption = &facts.snapshot.preemption;
    let observed = facts.observed;
    let is_over = |task: &&GracefulEvictionTask| {
        let from = &task.from_cluster;
        let view = observed.cluster(&task.from_cluster);
        let has_ended = match task.producer.as_str() {
            TAINT_PRODUCER => {
                view.is_some_and(|view| tolerates(spec, view, facts.rules, observed.now))
            }
            APPLICATION_PRODUCER => !memory.timers.contains_key(from),
            // After a start, the preemptor may not have been reconciled yet. It also names no victim while other pods are not yet reported.
            PREEMPTION_PRODUCER => {
                facts.snapshot.failover.gate != GateState::WarmingUp
                    && !preemption.preemptors.contains_key(from)
                    && !preemption.contested.contains(from)
            }
            _ => false,
        };
        // Such a copy was not in doubt, or has to stay anyway.
        let is_trusted = memory
            .departure(task)
            .is_some_and(|departure| departure.is_drain)
            || (task.purge_mode != Some(PurgeMode::Never)
                && (task.producer == PREEMPTION_PRODUCER
                    || facts.snapshot.needed_in.contains(from)));
        has_ended
            && view.is_some_and(|view| is_allowed(facts.snapshot, spec, view))
            && can_stay(spec, task, observed, facts.rules, is_trusted, memory)
    };
    // The latest eviction is undone first.
    let recovered = spec.graceful_eviction_tasks.iter().rev().filter(is_over);
    recovered
        .map(|task| Due::new(&task.from_cluster, Cause::Recovered))
        .chain(after_upgrade(facts, spec, memory))
        .collect()
}

/// Returns whether a copy can stay once the cause of its eviction has ended: it is trusted or available, or has had the whole timeout.
pub(crate) fn can_stay(
    spec: &ResourceBindingSpec,
    task: &GracefulEvictionTask,
    observed: ObservedState<'_>,
    rules: FailoverRules,
    is_trusted: bool,
    memory: &MoveMemory,
) -> bool {
    let from = task.from_cluster.as_str();
    let is_late = remaining_seconds(task, observed, rules) <= 0;
    let is_unreplaced = || {
        let serving = |target: &TargetCluster| observed.available(&target.name);
        let is_idle = |target: &TargetCluster| {
            observed.is_fresh(&target.name)
                && (!has_joined(task, &target.name) || serving(target) == 0)
        };
        observed.available(from) > 0
            && spec.clusters.iter().all(is_idle)
            && memory
                .departure(task)
                .is_none_or(|departure| departure.served >= spec.clusters.iter().map(serving).sum())
    };
    let should_stay = if task.purge_mode == Some(PurgeMode::Never) {
        // Later on, a replacement that serves has the current data, and the old copy only waits for its user.
        is_trusted && (!is_late || spec.clusters.is_empty() || is_unreplaced())
    } else {
        is_trusted || is_late || observed.availability(from) == Some(Health::Healthy)
    };
    should_stay
        && observed.is_ready(from)
        && observed.has_live_work(from)
        && !has_handed_over(spec, task, observed)
}

fn after_upgrade(facts: Facts<'_>, spec: &ResourceBindingSpec, memory: &MoveMemory) -> Option<Due> {
    let evacuation = &memory.evacuation;
    if evacuation.left.is_empty() {
        return None;
    }
    let snapshot = facts.snapshot;
    let observed = facts.observed;
    let is_open = |name: &str| {
        tasks::of(spec, name).is_none_or(|task| task.producer == PLACEMENT_PRODUCER && !has_handed_over(spec, task, observed))
            // The scheduler does not apply anti-affinity to the clusters that a workload has.
            && !snapshot.others.away.contains(name)
            && observed.cluster(name).is_some_and(|view| view.ready && !is_closed(spec, view))
    };
    let mut division = binding::targets_of(&memory.before.shares);
    // The scheduler takes the replicas of a division to have their capacity.
    division.retain_mut(|target| {
        let name = target.name.as_str();
        let share = binding::share(&spec.clusters, &target.name);
        let may_gain = is_open(name) && has_room(snapshot, spec, target);
        target.replicas = if may_gain {
            target.replicas
        } else {
            target.replicas.min(share)
        };
        has(&spec.clusters, name) || (may_gain && evacuation.left.contains_key(name))
    });
    let back = division
        .iter()
        .find(|target| !has(&spec.clusters, &target.name))?
        .name
        .clone();
    Some(Due::new(&back, Cause::Return(division)))
}
