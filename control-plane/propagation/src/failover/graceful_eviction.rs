//! Starts, ends and cancels the `gracefulEvictionTasks` of a binding.

use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBindingSpec, TargetCluster},
    condition,
    policy::PurgeMode,
    taint::{self, Eviction},
};
use k8s_openapi::{api::core::v1::Toleration, apimachinery::pkg::apis::meta::v1::Time};

use super::{
    APPLICATION_PRODUCER, Rules, TAINT_PRODUCER, application::Timers, observed::Scene,
    taint_eviction::Due,
};

/// The maximum length of a task's message.
const LONGEST_MESSAGE: usize = 1024;

/// The reason for which an eviction task ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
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
pub fn begin(spec: &mut ResourceBindingSpec, due: &Due, scene: Scene<'_>) {
    let before = spec.clusters.iter().map(|target| target.name.clone());
    let before = before.collect();
    let target = spec
        .clusters
        .iter()
        .position(|target| target.name == due.cluster)
        .map(|place| spec.clusters.remove(place));
    spec.graceful_eviction_tasks.push(GracefulEvictionTask {
        from_cluster: due.cluster.clone(),
        purge_mode: Some(due.purge.clone()),
        replicas: target
            .map(|target| target.replicas)
            .filter(|&count| count > 0),
        reason: due.reason.to_owned(),
        message: due.message.chars().take(LONGEST_MESSAGE).collect(),
        producer: due.producer.to_owned(),
        grace_period_seconds: due.grace,
        suppress_deletion: (due.purge == PurgeMode::Never).then_some(true),
        preserved_label_state: due.state.clone(),
        creation_timestamp: Some(Time(condition::whole_second(scene.now))),
        clusters_before_failover: before,
    });
}

/// Returns the seconds that remain of a task's grace period. The result is not positive once it has expired.
fn left(task: &GracefulEvictionTask, scene: Scene<'_>, rules: Rules) -> i64 {
    let whole = task.grace_period_seconds.map_or(rules.timeout, i64::from);
    let Some(begun) = &task.creation_timestamp else {
        return whole;
    };
    let passed = scene.now.as_second().saturating_sub(begun.0.as_second());
    whole.saturating_sub(passed.max(0))
}

fn names(spec: &ResourceBindingSpec) -> impl Iterator<Item = &str> {
    spec.clusters.iter().map(|target| target.name.as_str())
}

/// Returns why a task has ended, or `None` if it has not.
fn ended(
    task: &GracefulEvictionTask,
    spec: &ResourceBindingSpec,
    scene: Scene<'_>,
    rules: Rules,
) -> Option<End> {
    let from = task.from_cluster.as_str();
    if scene
        .cluster(from)
        .is_none_or(|cluster| cluster.terminating)
    {
        return Some(End::ClusterGone);
    }
    if task.suppress_deletion == Some(true) || task.creation_timestamp.is_none() {
        return None;
    }
    // A user wrote the task, and the scheduler has not replaced the cluster yet.
    if names(spec).any(|name| name == from) {
        return None;
    }
    let in_time = left(task, scene, rules) > 0;
    if task.purge_mode == Some(PurgeMode::Directly) {
        let gone = !scene.works.contains_key(from);
        let is_over = if task.preserved_label_state.is_empty() {
            gone || !in_time
        } else {
            // The task supplies the preserved state labels, so it has to last until the replacement is healthy.
            !spec.clusters.is_empty() && names(spec).all(|name| scene.is_well(name))
        };
        return is_over.then_some(End::Purged);
    }
    if !spec.clusters.is_empty() && names(spec).all(|name| scene.is_well(name)) {
        return Some(End::Replaced);
    }
    if !scene.any_well(names(spec)) {
        return None;
    }
    if task.suppress_deletion == Some(false) {
        return Some(End::Released);
    }
    (!in_time).then_some(End::TimedOut)
}

/// Removes the tasks that have ended, and returns each with its reason. A remaining task gets the current time if its
/// `creationTimestamp` is missing, or is in the future because the clock was set back.
pub fn settle(
    spec: &mut ResourceBindingSpec,
    scene: Scene<'_>,
    rules: Rules,
) -> Vec<(GracefulEvictionTask, End)> {
    let mut over = Vec::new();
    for mut task in std::mem::take(&mut spec.graceful_eviction_tasks) {
        if let Some(end) = ended(&task, spec, scene, rules) {
            over.push((task, end));
            continue;
        }
        let begun = task.creation_timestamp.as_ref();
        if begun.is_none_or(|begun| begun.0 > scene.now) {
            task.creation_timestamp = Some(Time(condition::whole_second(scene.now)));
        }
        spec.graceful_eviction_tasks.push(task);
    }
    over
}

/// Returns the Ready clusters whose eviction can be cancelled: its cause is gone, and the workload is healthy there or the grace
/// period has expired. `timers` holds the applications that have not recovered. Tasks of other producers are never cancelled.
pub fn recovered(
    spec: &ResourceBindingSpec,
    scene: Scene<'_>,
    tolerations: &[Toleration],
    timers: &Timers,
    rules: Rules,
) -> Vec<String> {
    let is_over = |task: &&GracefulEvictionTask| {
        let Some(cluster) = scene.cluster(&task.from_cluster) else {
            return false;
        };
        let own = match task.producer.as_str() {
            TAINT_PRODUCER => {
                taint::eviction(&cluster.taints, tolerations, scene.now) != Eviction::Now
            }
            APPLICATION_PRODUCER => !timers.contains_key(&task.from_cluster),
            _ => false,
        };
        let kept = matches!(
            task.purge_mode,
            Some(PurgeMode::Directly | PurgeMode::Never)
        );
        let there = scene.works.contains_key(&task.from_cluster);
        let is_worth_it = scene.is_alive(&task.from_cluster) || left(task, scene, rules) <= 0;
        own && !kept && there && cluster.ready && is_worth_it
    };
    let tasks = spec.graceful_eviction_tasks.iter().filter(is_over);
    tasks.map(|task| task.from_cluster.clone()).collect()
}

/// Cancels an eviction and restores the cluster as a target. Its replacements are dropped unless other evictions are running.
pub fn call_off(spec: &mut ResourceBindingSpec, cluster: &str) {
    let tasks = &mut spec.graceful_eviction_tasks;
    let Some(place) = tasks.iter().position(|task| task.from_cluster == cluster) else {
        return;
    };
    let task = tasks.remove(place);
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
pub fn next(spec: &ResourceBindingSpec, scene: Scene<'_>, rules: Rules) -> Option<i64> {
    let tasks = spec.graceful_eviction_tasks.iter();
    tasks
        .filter(|task| task.suppress_deletion != Some(true))
        .map(|task| left(task, scene, rules))
        .filter(|&left| left > 0)
        .min()
}

/// Returns the clusters that are being evicted from and keep their Work until the task ends.
pub fn keeping(spec: &ResourceBindingSpec) -> impl Iterator<Item = &str> {
    spec.graceful_eviction_tasks
        .iter()
        .filter(|task| task.purge_mode != Some(PurgeMode::Directly))
        .map(|task| task.from_cluster.as_str())
}

/// Returns whether new Works have to wait until a directly purged Work is gone or its grace period expires.
pub fn waits_for_purge(spec: &ResourceBindingSpec, scene: Scene<'_>, rules: Rules) -> bool {
    spec.graceful_eviction_tasks.iter().any(|task| {
        task.purge_mode == Some(PurgeMode::Directly)
            && scene.works.contains_key(&task.from_cluster)
            && left(task, scene, rules) > 0
    })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use serde_json::json;

    use super::*;
    use crate::failover::observed::Returned;

    #[test]
    fn a_task_has_the_time_that_it_was_given() {
        let (works, returned) = (BTreeMap::new(), Returned::default());
        let scene = Scene {
            works: &works,
            fleet: &[],
            returned: &returned,
            behind: &BTreeSet::new(),
            generation: 1,
            now: "2026-01-02T03:10:00Z".parse().unwrap(),
        };
        let rules = Rules::default();
        for (grace, begun, expected) in [
            (json!(120), json!("2026-01-02T03:09:00Z"), 60),
            (json!(30), json!("2026-01-02T03:09:00Z"), -30),
            (
                json!(null),
                json!("2026-01-02T03:09:00Z"),
                rules.timeout - 60,
            ),
            (json!(120), json!(null), 120),
        ] {
            let task = json!({"gracePeriodSeconds": grace, "creationTimestamp": begun});
            let task: GracefulEvictionTask = serde_json::from_value(task).unwrap();
            assert_eq!(left(&task, scene, rules), expected, "{grace} {begun}");
        }
    }
}
