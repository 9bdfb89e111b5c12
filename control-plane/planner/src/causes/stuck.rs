//! Finds the replicas that a member cannot schedule, or that a ResourceQuota there refuses.
//!
//! They move only if the policy leaves a choice.
//! A Job moves only if none of its pods has run.

use evenkeel_render::overrides;
use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    job::JobPhase,
    placement::Rebalance,
    rollout::RolloutPhase,
};
use serde_json::Value;

use super::{Cause, Due};
use crate::{
    input::rollouts::strategy_name,
    memory::{TrackedBinding, moves::MoveMemory},
    objects::{binding, quota},
    observe::{
        Facts,
        intent::Intent,
        overflow::overflow,
        policy::is_by_capacity,
        reports::{has_unproven_pods, located_pods, reported_status, stuck_cause},
    },
    output::Requeue,
};

pub(super) fn due(
    facts: Facts<'_>,
    intent: &Intent,
    memory: &mut MoveMemory,
    requeue: &mut Requeue,
) -> Vec<Due> {
    let binding = &intent.binding;
    let assumed = &facts.snapshot.assumed_stuck;
    let observed = facts.observed;
    let mut known = std::mem::take(&mut memory.stuck);
    if !has_choice(&binding.spec) {
        return Vec::new();
    }
    let stored = facts.snapshot.binding.as_ref();
    let has_other_pods = stored.is_some_and(|stored| {
        stored.spec.replica_requirements != binding.spec.replica_requirements
    });
    // A rollout judges the pods of its revision itself, and those of a Job cannot change.
    if has_other_pods
        && !stored.is_some_and(|binding| quota::is_held(binding))
        && strategy_name(binding).is_none()
        && !binding.spec.runs_to_completion
    {
        let unfit = overflow(facts.snapshot, stored, binding)
            .into_iter()
            .filter(|(name, _)| {
                observed
                    .cluster(name)
                    .is_some_and(|view| view.node_capacity().is_some())
            });
        let unfit: Vec<_> = unfit
            .map(|(name, count)| Due::new(&name, Cause::Unfit(count)))
            .collect();
        if !unfit.is_empty() {
            return unfit;
        }
    }
    let Some(delay) = facts.rules.rebalance.or((!assumed.is_empty()).then_some(0)) else {
        return Vec::new();
    };
    known.retain(|_, _| !intent.is_placement_new && !intent.reschedules);
    let mut due = Vec::new();
    for target @ TargetCluster { name, .. } in &binding.spec.clusters {
        let count = assumed
            .get(name)
            .map(|count| target.replicas.min(*count))
            .or_else(|| count(facts, binding, target));
        let untrusted_for = observed.recently_ready.remaining_seconds(name);
        // No watch event marks the moment when the reports of a cluster start to count.
        if observed.work(name).and_then(stuck_cause).is_some() {
            requeue.within(untrusted_for);
        }
        let Some(count) = count else {
            // A restart of the control plane does not reset a timer.
            let record = known.remove_entry(name);
            if untrusted_for.is_some() {
                memory.stuck.extend(record);
            }
            continue;
        };
        let mut record = known.remove(name).unwrap_or_default();
        let since = record.since.map_or(facts.now, |since| since.min(facts.now));
        record.since = Some(since);
        // A workload that may preempt does not wait, because it would evict others instead.
        if facts.remaining(since, delay) <= 0 || facts.snapshot.preemption.may_preempt {
            due.push(Due::new(name, Cause::Stuck(count)));
        }
        requeue.within([facts.remaining(since, delay)]);
        memory.stuck.insert(name.clone(), record);
    }
    due
}

/// Returns how many of a cluster's replicas are stuck.
fn count(facts: Facts<'_>, binding: &TrackedBinding, target: &TargetCluster) -> Option<i32> {
    let snapshot = facts.snapshot;
    let observed = facts.observed;
    let work = observed.works.get(&target.name)?;
    let message = stuck_cause(work)?;
    // An autoscaler in the member would undo the move.
    let copy = observed
        .copy(&target.name)
        .filter(|copy| copy.is_fresh && copy.is_applied && copy.wanted == copy.assigned)?;
    // The report is about an earlier share.
    if copy.assigned < target.replicas.into() && !overrides::has_overrides(work) {
        return None;
    }
    // A rollout judges its new revision itself.
    let phase = snapshot
        .rollout
        .own
        .stored
        .as_ref()
        .and_then(|rollout| rollout.status.as_ref()?.phase.as_ref());
    if has_unproven_pods(work, &copy, snapshot)
        && binding::rollout_strategy(binding).is_some()
        && phase != Some(&RolloutPhase::RolledBack)
    {
        return None;
    }
    let status = reported_status(work).unwrap_or(&Value::Null);
    let number = |field: &str| status[field].as_i64().unwrap_or(0);
    let resource = &binding.spec.resource;
    let ready = number("readyReplicas").max(copy.serving);
    // A pod that has a node is not stuck, however long it takes to start.
    let on_nodes = located_pods(work);
    let located = on_nodes.max(ready);
    if let Some(phase) = &copy.job_phase {
        // A job moves as a whole, and only before it has begun.
        let has_begun = *phase != JobPhase::Waiting || on_nodes > 0;
        return if has_begun {
            None
        } else {
            Some(target.replicas.max(1))
        };
    }
    let running = match resource.kind.as_str() {
        // Scaling down removes the highest ordinals, so the stuck pod has to be among them.
        "StatefulSet" => {
            let ordinals = message.split([' ', ':', '"']).filter_map(|word| {
                word.strip_prefix(&resource.name)?
                    .strip_prefix('-')?
                    .parse()
                    .ok()
            });
            ordinals.min().filter(|ordinal| *ordinal >= ready)?
        }
        // The old pods serve, and no new one has been able to.
        _ if copy.is_updating && located <= number("replicas") - number("updatedReplicas") => 0,
        _ if copy.is_updating => located.min(i64::from(target.replicas) - 1),
        _ => located,
    };
    i32::try_from(i64::from(target.replicas) - running)
        .ok()
        .filter(|stuck| *stuck > 0)
}

/// Returns whether the policy of a binding lets its stuck replicas go to other clusters.
fn has_choice(spec: &ResourceBindingSpec) -> bool {
    spec.placement.as_ref().is_some_and(|placement| {
        let has_overflow = placement
            .cluster_affinities
            .iter()
            .any(|term| !term.overflow_affinities.is_empty());
        placement.rebalance != Some(Rebalance::Never)
            && (is_by_capacity(spec)
                || (spec.runs_to_completion && spec.replicas == 0 && binding::divides(placement))
                || has_overflow
                || !placement.spread_constraints.is_empty()
                || placement.cluster_affinities.len() > 1)
    })
}
