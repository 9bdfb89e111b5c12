//! Remembers how a workload was divided before its evictions began, so that cancelling them restores that.

use std::collections::BTreeMap;

use evenkeel_shared::binding::{GracefulEvictionTask, ResourceBinding, TargetCluster};

use super::observed::ObservedState;
use crate::binding;

/// On the binding of a divided workload that has eviction tasks: its earlier replicas by cluster, as JSON.
const ANNOTATION: &str = "failover.evenkeel.io/shares-before";

/// Records `before` when the first eviction begins, and forgets it when the last has ended.
pub(crate) fn record(binding: &mut ResourceBinding, before: &[TargetCluster]) {
    let mut shares: BTreeMap<String, i32> = binding::read_json(binding, ANNOTATION);
    if binding.spec.graceful_eviction_tasks.is_empty() || !binding::is_divided(&binding.spec) {
        shares.clear();
    } else if shares.is_empty() {
        shares.extend(
            before
                .iter()
                .map(|target| (target.name.clone(), target.replicas)),
        );
    }
    binding::write_json(binding, ANNOTATION, &shares);
}

/// Adds the shares of replacements that now leave themselves to the record, so that their moves wait for as many replicas. That is no more
/// than were `placed` with them.
pub(crate) fn add(binding: &mut ResourceBinding, leaving: &[&TargetCluster], placed: i64) {
    let mut shares: BTreeMap<String, i32> = binding::read_json(binding, ANNOTATION);
    if !shares.is_empty() {
        for one in leaving {
            let lacking = placed - shares.values().copied().map(i64::from).sum::<i64>();
            let share = shares.entry(one.name.clone()).or_default();
            let raised = share.saturating_add(lacking.max(0).try_into().unwrap_or(i32::MAX));
            *share = raised.min(one.replicas).max(*share);
        }
        binding::write_json(binding, ANNOTATION, &shares);
    }
}

/// Estimates the earlier shares of evictions that have no record, because an earlier release began them or the workload was not divided
/// then. What a cluster does not serve yet may be what it has gained.
pub(crate) fn estimate(binding: &mut ResourceBinding, observed: ObservedState<'_>) {
    let spec = &binding.spec;
    // A task that a user has just added has changed no share yet.
    let has_begun = |task: &GracefulEvictionTask| {
        (spec.clusters.iter()).all(|target| target.name != task.from_cluster)
    };
    if !spec.graceful_eviction_tasks.iter().any(has_begun) || total_before(binding).is_some() {
        return;
    }
    let served = spec.clusters.iter().map(|target| {
        let serving = observed.copy(&target.name).map_or(0, |copy| copy.serving);
        (
            &target.name,
            target.replicas.min(serving.try_into().unwrap_or(i32::MAX)),
        )
    });
    let evicted = (spec
        .graceful_eviction_tasks
        .iter()
        .filter(|task| has_begun(task)))
    .map(|task| (&task.from_cluster, task.replicas.unwrap_or(0)));
    let before = served.chain(evicted).map(|(name, replicas)| TargetCluster {
        name: name.clone(),
        replicas,
        ..TargetCluster::default()
    });
    let before: Vec<_> = before.collect();
    record(binding, &before);
}

/// Returns how many replicas were placed before the evictions began, if that is known.
pub(crate) fn total_before(binding: &ResourceBinding) -> Option<i64> {
    let before: BTreeMap<String, i64> = binding::read_json(binding, ANNOTATION);
    (!before.is_empty()).then(|| before.values().sum())
}

/// Returns a cluster's share before the evictions began, if it had one.
pub(crate) fn share_before(binding: &ResourceBinding, cluster: &str) -> Option<i32> {
    let before: BTreeMap<String, i32> = binding::read_json(binding, ANNOTATION);
    before.get(cluster).copied()
}

/// Returns whether a cluster's share has grown since the evictions began.
pub(crate) fn has_grown(binding: &ResourceBinding, target: &TargetCluster) -> bool {
    share_before(binding, &target.name).is_some_and(|before| before < target.replicas)
}

/// Takes the replicas that a cancelled eviction has returned away from the clusters that had gained them. If a topology spread
/// held some back, only the `placed` ones remain.
pub(crate) fn restore(binding: &mut ResourceBinding, placed: Option<i32>) {
    let before: BTreeMap<String, i32> = binding::read_json(binding, ANNOTATION);
    let spec = &mut binding.spec;
    if before.is_empty() || !binding::is_divided(spec) {
        return;
    }
    let replicas = placed.unwrap_or(i32::MAX).min(spec.replicas);
    let excess = binding::total(&spec.clusters) - i64::from(replicas);
    let mut excess = i32::try_from(excess).unwrap_or(i32::MAX);
    spec.clusters.retain_mut(|target| {
        let gain = target
            .replicas
            .saturating_sub(before.get(&target.name).copied().unwrap_or(0));
        let taken = gain.min(excess).max(0);
        (target.replicas, excess) = (target.replicas - taken, excess - taken);
        taken == 0 || target.replicas > 0
    });
}
