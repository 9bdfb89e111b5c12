//! Brings the memory up to date with a placement.

use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    well_known::TAINT_DRAIN,
};
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Taint;

use super::{need, offers::lost_clusters, solver::Solver, trial::Trial};
use crate::{
    input::failover::{DRAIN_FOR_UPGRADE, PREEMPTION_PRODUCER, TAINT_PRODUCER},
    memory::moves::{Evacuation, MoveMemory},
    objects::binding::{self, has},
    observe::{Facts, capacity::has_room},
    output::Requeue,
};

/// For how long after the end of a drain a workload tries to return to a cluster that has the capacity.
const PATIENCE: SignedDuration = SignedDuration::from_mins(5);

/// How often it tries in that time, and afterwards.
const RETRY_SECONDS: (i64, i64) = (15, 60);

/// No event of a victim marks the end of its preemptor's wait, so it looks again this often.
const RETURN_CHECK_SECONDS: i64 = 10;

pub(super) fn update(solver: &Solver<'_>, trial: &mut Trial) {
    let facts = solver.facts;
    super::last_resort::record_backoffs(solver, trial);
    let Trial {
        spec,
        solution,
        causes,
        ..
    } = trial;
    let memory = &mut causes.memory;
    let is_ready = |target: &TargetCluster| facts.observed.is_ready(&target.name);
    displaced(facts, spec, memory, binding::total(&spec.clusters));
    // A cluster that is not Ready keeps whatever share it has, so the placement may then be the usual one by chance. An eviction that is
    // yet to be tried needs the record too, or it would start where the replicas do not fit.
    let is_placed_as_usual = solution.shortfall.is_none()
        && !solution.is_capped
        && !causes.gated
        && causes.held.is_empty()
        && memory.timers.is_empty()
        && spec.clusters == facts.stored_clusters()
        && spec.clusters.iter().all(is_ready)
        && spec
            .graceful_eviction_tasks
            .iter()
            .all(|task| task.producer != PREEMPTION_PRODUCER);
    if is_placed_as_usual {
        memory.preempted.clear();
    }
    causes
        .requeue
        .within((!solver.bounds.contested.is_empty()).then_some(RETURN_CHECK_SECONDS));
    need::record_in_vain(solver, spec, memory);
    evacuation(facts, spec, memory, &mut causes.requeue);
}

/// Records the `placed` replicas of a strict topology spread during an eviction by a taint, and afterwards while some have no cluster.
pub(super) fn displaced(
    facts: Facts<'_>,
    spec: &ResourceBindingSpec,
    memory: &mut MoveMemory,
    placed: i64,
) {
    let is_strict = spec
        .placement
        .iter()
        .flat_map(|placement| &placement.topology_spread_constraints)
        .any(|constraint| constraint.when_unsatisfiable == "DoNotSchedule");
    let is_evicted = spec
        .graceful_eviction_tasks
        .iter()
        .any(|task| task.producer == TAINT_PRODUCER);
    let is_short =
        || memory.before.placed > Some(placed) && lost_clusters(facts.snapshot, spec).is_some();
    let before = memory
        .before
        .placed
        .unwrap_or_else(|| memory.before.shares.values().copied().map(i64::from).sum());
    // A quota may have lowered the binding's replicas for the time being.
    let most = facts.info.replicas.unwrap_or(0).max(spec.replicas);
    memory.before.placed =
        (is_strict && (is_evicted || is_short())).then(|| placed.max(before).min(most.into()));
}

/// Records the clusters that a workload leaves for an upgrade, and forgets those that it has returned to or given up.
fn evacuation(
    facts: Facts<'_>,
    spec: &ResourceBindingSpec,
    memory: &mut MoveMemory,
    requeue: &mut Requeue,
) {
    let record = &mut memory.evacuation;
    let shares = &mut memory.before.shares;
    let is_drained = |name: &str| {
        let is_drain = |taint: &Taint| {
            taint.key == TAINT_DRAIN && taint.value.as_deref() == Some(DRAIN_FOR_UPGRADE)
        };
        if has(&spec.clusters, name) {
            return None;
        }
        Some(facts.observed.cluster(name)?.taints.iter().any(is_drain))
    };
    // Other built-in objects follow their workloads, and a Job must not start over once more.
    let can_return = !spec.runs_to_completion && !binding::only_serves_pods(spec);
    let is_leaving = |name: &str| {
        facts
            .observed
            .cluster(name)
            .is_some_and(|view| !view.taints.is_empty())
            && is_drained(name) == Some(true)
    };
    for target in facts
        .stored_clusters()
        .iter()
        .filter(|target| can_return && is_leaving(&target.name))
    {
        if record.left.is_empty() {
            *shares = binding::shares_of(facts.stored_clusters());
        }
        // A cluster that has only stood in for another gets no replicas back.
        if shares.contains_key(&target.name) {
            record.left.insert(target.name.clone(), None);
        }
    }
    record.full.clear();
    record.left.retain(|name, ended| {
        let Some(false) = is_drained(name) else {
            *ended = None;
            return is_drained(name).is_some();
        };
        let is_recent = facts.now.duration_since(*ended.get_or_insert(facts.now)) < PATIENCE;
        let is_full = shares
            .get(name)
            .is_some_and(|share| !has_room(facts.snapshot, spec, &binding::target(name, *share)));
        if is_full {
            record.full.insert(name.clone());
        }
        requeue.within(
            is_recent
                .then_some(RETRY_SECONDS.0)
                .or(is_full.then_some(RETRY_SECONDS.1)),
        );
        is_recent || is_full
    });
    if record.left.is_empty() {
        *record = Evacuation::default();
    }
}
