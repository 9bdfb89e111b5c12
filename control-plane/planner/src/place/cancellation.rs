//! A cancelled eviction restores the division from before it. Solving anew would restart pods in clusters that had no part in the move.
//!
//! The task has the clusters from before, and the memory has their shares. Both were recorded when the eviction began.

use evenkeel_shared::binding::{ResourceBindingSpec, TargetCluster};

use crate::{
    memory::moves::{DivisionBefore, MoveMemory},
    objects::binding,
};

/// Cancels the eviction from a cluster.
pub(super) fn restore(spec: &mut ResourceBindingSpec, memory: &mut MoveMemory, cluster: &str) {
    end_task(spec, cluster);
    memory.preempted.remove(cluster);
    if binding::is_divided(spec) && !memory.before.shares.is_empty() {
        take_back_gains(spec, &memory.before);
    }
}

/// Gives a cluster the replicas of its task back. Its replacements are dropped, unless other evictions may need them.
fn end_task(spec: &mut ResourceBindingSpec, cluster: &str) {
    let tasks = &mut spec.graceful_eviction_tasks;
    let Some(index) = tasks.iter().position(|task| task.from_cluster == cluster) else {
        return;
    };
    let task = tasks.remove(index);
    let before = &task.clusters_before_failover;
    // For an eviction that began later, this cluster is no replacement, and those that were to replace it may become one.
    for later in &mut tasks[index..] {
        let earlier = &mut later.clusters_before_failover;
        if !before.is_empty() && !earlier.is_empty() {
            earlier.retain(|name| {
                name != cluster && (before.contains(name) || *name == later.from_cluster)
            });
            earlier.push(cluster.to_owned());
            earlier.sort();
        }
    }
    if tasks.is_empty() && !before.is_empty() {
        spec.clusters.retain(|target| before.contains(&target.name));
    }
    if spec.clusters.iter().all(|target| target.name != cluster) {
        spec.clusters.push(TargetCluster {
            name: cluster.to_owned(),
            replicas: task.replicas.unwrap_or(0),
            ..TargetCluster::default()
        });
        spec.clusters.sort_by(|a, b| a.name.cmp(&b.name));
    }
}

/// Takes the replicas that are now too many from the clusters that have more than before.
fn take_back_gains(spec: &mut ResourceBindingSpec, before: &DivisionBefore) {
    // If a topology spread held some replicas back, only the placed ones remain.
    let placed = before.placed.unwrap_or(i64::MAX).min(spec.replicas.into());
    let mut excess = i32::try_from(binding::total(&spec.clusters) - placed).unwrap_or(i32::MAX);
    spec.clusters.retain_mut(|target| {
        let gain = target.replicas - before.shares.get(&target.name).unwrap_or(&0);
        let taken = gain.min(excess).max(0);
        target.replicas -= taken;
        excess -= taken;
        taken == 0 || target.replicas > 0
    });
}
