//! The `gracefulEvictionTasks` of a binding. Each stands for a copy that is leaving its cluster.

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBindingSpec},
    condition,
    policy::PurgeMode,
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::state::ObservedState;
use crate::{
    input::failover::{FailoverRules, PREEMPTION_PRODUCER},
    memory::{TrackedWork, moves::MoveMemory},
    objects::binding::{self},
};

/// The maximum length of a task's message.
const MAX_MESSAGE_CHARS: usize = 1024;

/// Removes a cluster from the binding's targets, and adds an eviction task for it.
pub(crate) fn start(
    spec: &mut ResourceBindingSpec,
    due: &DueEviction,
    observed: ObservedState<'_>,
) {
    let before = spec.clusters.iter().map(|target| target.name.clone());
    let before = before.collect();
    let target = spec
        .clusters
        .iter()
        .position(|target| target.name == due.cluster)
        .map(|index| spec.clusters.remove(index));
    spec.graceful_eviction_tasks.push(GracefulEvictionTask {
        replicas: target
            .map(|target| target.replicas)
            .filter(|&count| count > 0),
        clusters_before_failover: before,
        ..due.task(observed.now)
    });
}

impl DueEviction {
    /// Returns the eviction's task, without what it records of the placement.
    pub(crate) fn task(&self, now: Timestamp) -> GracefulEvictionTask {
        GracefulEvictionTask {
            from_cluster: self.cluster.clone(),
            purge_mode: Some(self.purge.clone()),
            reason: self.reason.to_owned(),
            message: self.message.chars().take(MAX_MESSAGE_CHARS).collect(),
            producer: self.producer.to_owned(),
            grace_period_seconds: self.grace,
            suppress_deletion: (self.purge == PurgeMode::Never).then_some(true),
            preserved_label_state: self.state.clone(),
            creation_timestamp: Some(Time(condition::whole_second(now))),
            ..GracefulEvictionTask::default()
        }
    }
}

/// Returns the seconds that remain of a task's grace period. The result is not positive once it has expired.
pub(crate) fn remaining_seconds(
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

/// Returns the seconds for which `purgeMode: Directly` still waits for an unreachable cluster. The grace period of a victim is shortened
/// for the sake of its preemptor, and proves nothing about its pods.
pub(crate) fn fenced_seconds(
    task: &GracefulEvictionTask,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> i64 {
    let mut task = task.clone();
    if task.producer == PREEMPTION_PRODUCER && task.purge_mode == Some(PurgeMode::Directly) {
        task.grace_period_seconds = None;
    }
    remaining_seconds(&task, observed, rules)
}

/// Returns the seconds until the next grace period expires.
pub(crate) fn next_expiry(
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

/// An eviction from one cluster that should start now.
#[derive(Clone, Debug, PartialEq)]
pub struct DueEviction {
    pub cluster: String,
    /// The task's `reason`, in CamelCase.
    pub reason: &'static str,
    /// The cause in words, for the task and for Events.
    pub message: String,
    pub producer: &'static str,
    pub purge: PurgeMode,
    /// The grace period in seconds, if the policy sets one.
    pub grace: Option<i32>,
    /// The preserved state, as labels for the replacement.
    pub state: BTreeMap<String, String>,
    /// Whether to evict even if no other cluster joins the placement or gains replicas.
    pub is_forced: bool,
}

pub(crate) fn of<'a>(
    spec: &'a ResourceBindingSpec,
    cluster: &str,
) -> Option<&'a GracefulEvictionTask> {
    spec.graceful_eviction_tasks
        .iter()
        .find(|task| task.from_cluster == cluster)
}

pub(crate) fn is_direct(task: &GracefulEvictionTask) -> bool {
    task.purge_mode == Some(PurgeMode::Directly)
}

/// Returns whether a cluster has joined the placement since a task began.
pub(crate) fn has_joined(task: &GracefulEvictionTask, cluster: &str) -> bool {
    task.clusters_before_failover
        .iter()
        .all(|name| name != cluster)
}

/// Returns whether a Work has a suspended CronJob.
pub(crate) fn is_stopped(work: &TrackedWork) -> bool {
    work.spec
        .workload
        .manifests
        .iter()
        .any(|manifest| manifest["kind"] == "CronJob" && manifest["spec"]["suspend"] == true)
}

/// Returns whether a CronJob has handed its schedule over. If its old copy were resumed, it would repeat the replacement's last run.
pub(crate) fn has_handed_over(
    spec: &ResourceBindingSpec,
    task: &GracefulEvictionTask,
    observed: ObservedState<'_>,
) -> bool {
    let runs = |name: &String| {
        has_joined(task, name)
            && observed
                .work(name)
                .is_some_and(|work| work.is_applied() && !is_stopped(work))
    };
    observed.work(&task.from_cluster).is_some_and(is_stopped)
        && spec.clusters.iter().any(|target| runs(&target.name))
}

/// Returns the replicas that each target cluster runs beyond its share while it replaces a copy.
pub(crate) fn inherited_surplus<'a>(
    spec: &'a ResourceBindingSpec,
    MoveMemory { surplus, .. }: &MoveMemory,
    observed: ObservedState<'_>,
) -> BTreeMap<&'a str, i32> {
    let mut added = BTreeMap::<_, i32>::new();
    for task in &spec.graceful_eviction_tasks {
        let Some(&surplus) = surplus.get(&task.from_cluster) else {
            continue;
        };
        let ready = spec
            .clusters
            .iter()
            .map(|target| &target.name)
            .filter(|name| observed.is_ready(name));
        let (old, new): (Vec<_>, Vec<_>) =
            ready.partition(|name| task.clusters_before_failover.contains(name));
        let is_divided = binding::is_divided(spec);
        let targets = if is_divided && new.is_empty() {
            old
        } else {
            new
        };
        let count = i32::try_from(targets.len()).unwrap_or(i32::MAX);
        for (index, name) in (0..).zip(targets) {
            let share = added.entry(name.as_str()).or_default();
            *share = if is_divided {
                share.saturating_add(surplus / count + i32::from(index < surplus % count))
            } else {
                surplus.max(*share)
            };
        }
    }
    added
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use serde_json::json;

    use super::*;
    use crate::input::failover::RecentlyReady;

    #[test]
    fn grace_period_counts_from_the_creation_of_the_task() {
        let works = BTreeMap::new();
        let returned = RecentlyReady::default();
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
