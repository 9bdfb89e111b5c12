//! Keeps a placement from taking an object away from its [data](crate::observe::data), or from taking an ordinal there, unless a user has
//! scaled it down or allowed that.

use std::collections::BTreeSet;

use evenkeel_shared::binding::{ResourceBindingSpec, TargetCluster};

use crate::{
    memory::TrackedBinding,
    objects::binding::{self, has},
    observe::{Facts, data, tasks::has_joined},
};

/// Returns what a placement has to have in each cluster from which it takes too much.
pub(super) fn losses(facts: Facts<'_>, next: &ResourceBindingSpec) -> Vec<TargetCluster> {
    let Some(stored) = &facts.snapshot.binding else {
        return Vec::new();
    };
    let mut guarded = guarded(facts, stored, next);
    // A scale-down takes the replicas of a silent cluster first.
    guarded.sort_by_key(|target| facts.observed.is_ready(&target.name));
    let mut scaled_down = ordered_decrease(&stored.spec, next);
    let mut losses = Vec::new();
    for mut target in guarded {
        let share = binding::share(&next.clusters, &target.name);
        let taken = (target.replicas - share).clamp(0, scaled_down);
        scaled_down -= taken;
        target.replicas -= taken;
        let is_lost = if has(&next.clusters, &target.name) {
            share < target.replicas
        } else {
            target.replicas > 0 || !(taken > 0 || wakes_elsewhere(facts, next, &target.name))
        };
        if is_lost {
            losses.push(target);
        }
    }
    losses
}

/// Returns the clusters whose data nobody has given up, with the replicas that they have, as far as the template still has so many.
fn guarded(
    facts: Facts<'_>,
    stored: &TrackedBinding,
    next: &ResourceBindingSpec,
) -> Vec<TargetCluster> {
    let with_data = data::clusters(facts);
    let mut guarded = stored.spec.clusters.clone();
    guarded.retain(|target| {
        let stays_in_fleet = facts
            .observed
            .cluster(&target.name)
            .is_some_and(|view| !view.terminating);
        with_data.contains(&target.name) && stays_in_fleet && !data::may_leave(facts, &target.name)
    });
    // A move that is called off returns to the data. What it has started elsewhere is only as old as the move.
    let tasks = stored.spec.graceful_eviction_tasks.iter();
    for cancelled in tasks.filter(|task| {
        has(&next.clusters, &task.from_cluster) && !has(&stored.spec.clusters, &task.from_cluster)
    }) {
        guarded.retain(|target| !has_joined(cancelled, &target.name));
        for target in &mut guarded {
            if let Some(before) = stored.memory.moves.before.shares.get(&target.name) {
                target.replicas = target.replicas.min(*before);
            }
        }
    }
    for target in &mut guarded {
        target.replicas = target.replicas.min(next.replicas);
    }
    guarded
}

/// Returns the replicas that a scale-down takes from the shares of a divided workload together.
fn ordered_decrease(stored: &ResourceBindingSpec, next: &ResourceBindingSpec) -> i32 {
    // Dividing what was duplicated is no scale-down.
    if binding::total(&stored.clusters) > stored.replicas.into() {
        return 0;
    }
    let shares = stored
        .clusters
        .iter()
        .map(|target| target.replicas.min(next.replicas));
    (shares.sum::<i32>() - next.replicas).max(0)
}

/// Returns whether a workload at zero is scaled up to fewer replicas than it has clusters, and only in clusters that it has.
fn wakes_elsewhere(facts: Facts<'_>, next: &ResourceBindingSpec, cluster: &str) -> bool {
    binding::is_divided(next)
        && facts
            .observed
            .desired_replicas(cluster)
            .is_none_or(|count| count == 0)
        && !next.clusters.is_empty()
        && next
            .clusters
            .iter()
            .all(|target| has(facts.stored_clusters(), &target.name))
}

/// Gives the clusters their `losses` back. The others do not get what was to replace those, because it would start without the data.
pub(super) fn keep(facts: Facts<'_>, next: &mut ResourceBindingSpec, losses: &[TargetCluster]) {
    let stored = facts.stored_clusters();
    let is_divided = binding::is_divided(next);
    let is_asleep = binding::total(stored) == 0;
    next.clusters.retain(|target| !has(losses, &target.name));
    // A copy that may go needs its replacement.
    let mut replacements = stored
        .iter()
        .filter(|target| !has(&next.clusters, &target.name) && !has(losses, &target.name))
        .count();
    if is_divided && !is_asleep {
        let mut excess =
            binding::total(&next.clusters) + binding::total(losses) - i64::from(next.replicas);
        next.clusters
            .sort_by_key(|target| has(stored, &target.name));
        for target in &mut next.clusters {
            let gain = target.replicas - binding::share(stored, &target.name);
            let taken = gain.min(excess.try_into().unwrap_or(i32::MAX)).max(0);
            target.replicas -= taken;
            excess -= i64::from(taken);
        }
        next.clusters
            .retain(|target| target.replicas > 0 || has(stored, &target.name));
    } else {
        next.clusters.retain(|target| {
            if has(stored, &target.name) {
                return true;
            }
            let is_needed = replacements > 0;
            replacements = replacements.saturating_sub(1);
            is_needed
        });
    }
    for lost in losses {
        let mut kept = lost.clone();
        // A whole copy is still scaled up with its template.
        let was_whole = facts.snapshot.binding.as_ref().is_some_and(|stored| {
            binding::share(&stored.spec.clusters, &lost.name) == stored.spec.replicas
        });
        if !is_divided && was_whole {
            kept.replicas = next.replicas;
        }
        next.clusters.push(kept);
    }
    next.clusters.sort_by(|a, b| a.name.cmp(&b.name));
}

/// Records where a placed binding has data, and which data it has been allowed to leave.
pub(super) fn record(facts: Facts<'_>, binding: &mut TrackedBinding) {
    let (staying, left): (BTreeSet<_>, BTreeSet<_>) = data::clusters(facts)
        .into_iter()
        .partition(|cluster| has(&binding.spec.clusters, cluster));
    let mut left_in = std::mem::take(&mut binding.memory.data_left_in);
    left_in.extend(left);
    left_in.retain(|cluster| {
        facts.observed.work(cluster).is_some() && !has(&binding.spec.clusters, cluster)
    });
    binding.memory.data_in = staying;
    binding.memory.data_left_in = left_in;
}
