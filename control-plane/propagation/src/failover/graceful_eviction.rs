//! Starts, ends and cancels the `gracefulEvictionTasks` of a binding.

use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBindingSpec, TargetCluster},
    condition,
    policy::PurgeMode,
    taint::{self, Eviction},
};
use k8s_openapi::{api::core::v1::Toleration, apimachinery::pkg::apis::meta::v1::Time};

use super::{
    APPLICATION_PRODUCER, FailoverRules, TAINT_PRODUCER, application::Timers,
    observed::ObservedState, taint_eviction::DueEviction,
};

/// The maximum length of a task's message.
const MAX_MESSAGE_CHARS: usize = 1024;

/// The reason for which an eviction task ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndReason {
    /// The workload is healthy and up to date in every target cluster.
    Replaced,
    /// The grace period expired, and the workload is healthy in at least one target cluster.
    TimedOut,
    /// With `purgeMode: Directly`, the old Work is gone or the grace period expired.
    Purged,
    /// A user set `suppressDeletion` to false.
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
fn remaining_seconds(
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

fn target_names(spec: &ResourceBindingSpec) -> impl Iterator<Item = &str> {
    spec.clusters.iter().map(|target| target.name.as_str())
}

/// Returns why a task has ended, or `None` if it has not.
fn end_reason(
    task: &GracefulEvictionTask,
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> Option<EndReason> {
    let from = task.from_cluster.as_str();
    if observed
        .cluster(from)
        .is_none_or(|cluster| cluster.terminating)
    {
        return Some(EndReason::ClusterGone);
    }
    if task.suppress_deletion == Some(true) || task.creation_timestamp.is_none() {
        return None;
    }
    // A user wrote the task, and the scheduler has not replaced the cluster yet.
    if target_names(spec).any(|name| name == from) {
        return None;
    }
    let in_time = remaining_seconds(task, observed, rules) > 0;
    if task.purge_mode == Some(PurgeMode::Directly) {
        let gone = !observed.works.contains_key(from);
        let is_over = if task.preserved_label_state.is_empty() {
            gone || !in_time
        } else {
            // The task supplies the preserved state labels, so it has to last until the replacement is healthy.
            !spec.clusters.is_empty() && target_names(spec).all(|name| observed.is_rolled_out(name))
        };
        return is_over.then_some(EndReason::Purged);
    }
    if !spec.clusters.is_empty() && target_names(spec).all(|name| observed.is_rolled_out(name)) {
        return Some(EndReason::Replaced);
    }
    if !observed.any_rolled_out(target_names(spec))
        && !target_names(spec).any(|to| observed.never_reports(from, to))
    {
        return None;
    }
    if task.suppress_deletion == Some(false) {
        return Some(EndReason::Released);
    }
    (!in_time).then_some(EndReason::TimedOut)
}

/// Removes the tasks that have ended, and returns each with its reason. A remaining task gets the current time if its
/// `creationTimestamp` is missing, or is in the future because the clock was set back.
pub fn remove_ended(
    spec: &mut ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> Vec<(GracefulEvictionTask, EndReason)> {
    let mut finished = Vec::new();
    for mut task in std::mem::take(&mut spec.graceful_eviction_tasks) {
        if let Some(end) = end_reason(&task, spec, observed, rules) {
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
    let is_over = |task: &&GracefulEvictionTask| {
        let Some(cluster) = observed.cluster(&task.from_cluster) else {
            return false;
        };
        let cause_is_gone = match task.producer.as_str() {
            TAINT_PRODUCER => {
                taint::eviction(&cluster.taints, tolerations, observed.now) != Eviction::Now
            }
            APPLICATION_PRODUCER => !timers.contains_key(&task.from_cluster),
            _ => false,
        };
        let is_irrevocable = matches!(
            task.purge_mode,
            Some(PurgeMode::Directly | PurgeMode::Never)
        );
        let has_work = observed.works.contains_key(&task.from_cluster);
        let should_stay = observed.is_healthy(&task.from_cluster)
            || remaining_seconds(task, observed, rules) <= 0;
        cause_is_gone && !is_irrevocable && has_work && cluster.ready && should_stay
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

/// Returns the seconds until the next grace period expires.
pub fn next_expiry(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> Option<i64> {
    let tasks = spec.graceful_eviction_tasks.iter();
    tasks
        .filter(|task| task.suppress_deletion != Some(true))
        .map(|task| remaining_seconds(task, observed, rules))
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

/// Returns whether new Works have to wait until a directly purged Work is gone or its grace period expires.
pub fn waits_for_purge(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> bool {
    spec.graceful_eviction_tasks.iter().any(|task| {
        task.purge_mode == Some(PurgeMode::Directly)
            && observed.works.contains_key(&task.from_cluster)
            && remaining_seconds(task, observed, rules) > 0
    })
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
