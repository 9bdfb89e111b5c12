//! Starts, ends and cancels the `gracefulEvictionTasks` of a binding.

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBindingSpec, TargetCluster},
    condition,
    policy::PurgeMode,
    taint::{self, Eviction},
};
use k8s_openapi::{api::core::v1::Toleration, apimachinery::pkg::apis::meta::v1::Time};

use super::{
    FailoverRules, TAINT_PRODUCER, application::Timers, exit::Moves, observed::ObservedState,
    taint_eviction::DueEviction,
};

/// The maximum length of a task's message.
const MAX_MESSAGE_CHARS: usize = 1024;

/// The reason for which an eviction task ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndReason {
    /// The replacements serve fully.
    Replaced,
    /// The grace period expired, and the old copy is unreachable or serves no more than its replacements.
    TimedOut,
    /// With `purgeMode: Directly`, the old pods have ended, or their unreachable cluster was given up.
    Purged,
    /// A user set `suppressDeletion` to false or forced a drain, or the copy is preempted.
    Released,
    /// The cluster was deleted or is terminating.
    ClusterGone,
}

/// Removes a cluster from the binding's targets, and adds an eviction task for it.
pub fn start(spec: &mut ResourceBindingSpec, due: &DueEviction, observed: ObservedState<'_>) {
    let before = spec.clusters.iter().map(|target| target.name.clone());
    let before = before.collect();
    let target = spec
        .clusters
        .iter()
        .position(|target| target.name == due.cluster)
        .map(|index| spec.clusters.remove(index));
    spec.graceful_eviction_tasks.push(GracefulEvictionTask {
        from_cluster: due.cluster.clone(),
        purge_mode: Some(due.purge.clone()),
        replicas: target
            .map(|target| target.replicas)
            .filter(|&count| count > 0),
        reason: due.reason.to_owned(),
        message: due.message.chars().take(MAX_MESSAGE_CHARS).collect(),
        producer: due.producer.to_owned(),
        grace_period_seconds: due.grace,
        suppress_deletion: (due.purge == PurgeMode::Never).then_some(true),
        preserved_label_state: due.state.clone(),
        creation_timestamp: Some(Time(condition::whole_second(observed.now))),
        clusters_before_failover: before,
    });
}

/// Returns the seconds that remain of a task's grace period. The result is not positive once it has expired.
pub(super) fn remaining_seconds(
    task: &GracefulEvictionTask,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> i64 {
    let grace_period = task.grace_period_seconds.map_or(rules.timeout, i64::from);
    let Some(started) = &task.creation_timestamp else {
        return grace_period;
    };
    let elapsed = observed
        .now
        .as_second()
        .saturating_sub(started.0.as_second());
    grace_period.saturating_sub(elapsed.max(0))
}

/// Removes the tasks that have ended, and returns each with its reason. A remaining task gets the current time if its
/// `creationTimestamp` is missing, or is in the future because the clock was set back.
pub fn remove_ended(
    spec: &mut ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> Vec<(GracefulEvictionTask, EndReason)> {
    let moves = Moves::of_spec(spec, observed, rules);
    let ends = spec
        .graceful_eviction_tasks
        .iter()
        .map(|task| moves.exit(task).ok())
        .collect();
    remove(spec, ends, observed)
}

/// Does the work of [`remove_ended`]. `ends` has the exit of each task.
pub(super) fn remove(
    spec: &mut ResourceBindingSpec,
    ends: Vec<Option<EndReason>>,
    observed: ObservedState<'_>,
) -> Vec<(GracefulEvictionTask, EndReason)> {
    let mut finished = Vec::new();
    for (mut task, end) in std::mem::take(&mut spec.graceful_eviction_tasks)
        .into_iter()
        .zip(ends)
    {
        if let Some(end) = end {
            finished.push((task, end));
            continue;
        }
        let started = task.creation_timestamp.as_ref();
        if started.is_none_or(|started| started.0 > observed.now) {
            task.creation_timestamp = Some(Time(condition::whole_second(observed.now)));
        }
        spec.graceful_eviction_tasks.push(task);
    }
    finished
}

/// Returns the Ready clusters whose eviction can be cancelled: its cause is gone, and the workload is healthy there or the grace
/// period has expired. `timers` holds the applications that have not recovered. Tasks of other producers are never cancelled.
pub fn cancellable_clusters(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    tolerations: &[Toleration],
    timers: &Timers,
    rules: FailoverRules,
) -> Vec<String> {
    let moves = Moves::of_spec(spec, observed, rules);
    let is_over = |task: &&GracefulEvictionTask| {
        let is_tolerated = |view: &ClusterView| {
            taint::eviction(&view.taints, tolerations, observed.now) != Eviction::Now
        };
        moves.may_cancel(
            task,
            task.producer == super::PREEMPTION_PRODUCER || timers.contains_key(&task.from_cluster),
        ) && (task.producer != TAINT_PRODUCER
            || observed
                .cluster(&task.from_cluster)
                .is_some_and(is_tolerated))
    };
    let tasks = spec.graceful_eviction_tasks.iter().filter(is_over);
    tasks.map(|task| task.from_cluster.clone()).collect()
}

/// Cancels an eviction and restores the cluster as a target. Its replacements are dropped unless other evictions are running.
pub fn cancel(spec: &mut ResourceBindingSpec, cluster: &str) {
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

/// Returns the seconds for which `purgeMode: Directly` still waits for an unreachable cluster. The grace period of a victim is shortened
/// for the sake of its preemptor, and proves nothing about its pods.
pub(super) fn fenced_seconds(
    task: &GracefulEvictionTask,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> i64 {
    let mut task = task.clone();
    if task.producer == super::PREEMPTION_PRODUCER && task.purge_mode == Some(PurgeMode::Directly) {
        task.grace_period_seconds = None;
    }
    remaining_seconds(&task, observed, rules)
}

/// Returns the seconds until the next grace period expires.
pub fn next_expiry(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> Option<i64> {
    let tasks = spec.graceful_eviction_tasks.iter();
    tasks
        .filter(|task| task.suppress_deletion != Some(true))
        .flat_map(|task| {
            [remaining_seconds, fenced_seconds].map(|left| left(task, observed, rules))
        })
        .filter(|&left| left > 0)
        .min()
}

/// Returns the clusters that are being evicted from and keep their Work until the task ends.
pub fn clusters_keeping_work(spec: &ResourceBindingSpec) -> impl Iterator<Item = &str> {
    spec.graceful_eviction_tasks
        .iter()
        .filter(|task| task.purge_mode != Some(PurgeMode::Directly))
        .map(|task| task.from_cluster.as_str())
}

/// Returns whether new Works have to wait until a directly purged Work is gone.
pub fn waits_for_purge(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> bool {
    Moves::of_spec(spec, observed, rules).awaits_purge()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use serde_json::json;

    use super::*;
    use crate::failover::observed::RecentlyReady;

    #[test]
    fn grace_period_counts_from_the_creation_of_the_task() {
        let (works, returned) = (BTreeMap::new(), RecentlyReady::default());
        let observed = ObservedState {
            works: &works,
            fleet: &[],
            recently_ready: &returned,
            outdated: &BTreeSet::new(),
            generation: 1,
            now: "2026-01-02T03:10:00Z".parse().unwrap(),
        };
        let rules = FailoverRules::default();
        for (grace, started, expected) in [
            (json!(120), json!("2026-01-02T03:09:00Z"), 60),
            (json!(30), json!("2026-01-02T03:09:00Z"), -30),
            (
                json!(null),
                json!("2026-01-02T03:09:00Z"),
                rules.timeout - 60,
            ),
            (json!(120), json!(null), 120),
        ] {
            let task = json!({"gracePeriodSeconds": grace, "creationTimestamp": started});
            let task: GracefulEvictionTask = serde_json::from_value(task).unwrap();
            assert_eq!(
                remaining_seconds(&task, observed, rules),
                expected,
                "{grace} {started}"
            );
        }
    }
}
