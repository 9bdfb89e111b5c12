//! What the planner remembers between reconciles, and how a binding stores it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use evenkeel_placement::decision::balance::Excess;
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBinding, ResourceBindingSpec, TargetCluster},
    capacity::PREEMPTIBLE_ANNOTATION,
    condition, well_known,
    work::Health,
};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    policy::{has, target},
    state::ObservedState,
};
use crate::objects::binding;

pub(crate) type ByCluster<T> = BTreeMap<String, T>;

/// On a binding: its [`Memory`] as JSON, unless that is empty.
pub const ANNOTATION: &str = "placement.evenkeel.io/memory";
/// The version of that record. A change of its layout raises it, and brings a conversion in the crate `migrate`.
const VERSION: u32 = 1;

/// On a binding: its policy has `fencing: Required`.
pub(crate) const FENCING_ANNOTATION: &str = "failover.evenkeel.io/fencing";

/// On a Work: the time since which it asks for more replicas than the binding assigns to its cluster.
pub const HANDOVER_ANNOTATION: &str = "placement.evenkeel.io/gives-up-since";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Memory {
    pub timers: Timers,
    /// The most replicas that have served since each timer began.
    pub most_serving: ByCluster<i64>,
    pub backoffs: ByCluster<Backoff>,
    pub stuck: ByCluster<Stuck>,
    /// The division before the first of the running evictions. Cancelling them restores it.
    pub shares_before: ByCluster<i32>,
    /// The replicas that had a cluster before a taint evicted some. A strict topology spread does not hold that many back.
    pub placed_before: Option<i64>,
    pub departures: ByCluster<Departure>,
    /// The replicas that an autoscaler has added in each cluster that the workload leaves. They outlive a copy that is purged.
    pub surplus: ByCluster<i32>,
    pub evacuation: Evacuation,
    /// By whom a victim was preempted. That lasts until it is placed as it would be otherwise.
    pub preempted: ByCluster<String>,
    /// The clusters in which a preemptor's pods stay pending although they fit.
    pub in_vain: ByCluster<bool>,
    pub rebalance: RebalanceState,
}

/// Returns whether the planner can read a record. It takes any other for an empty one.
pub fn is_readable(record: &Value) -> bool {
    Memory::deserialize(record).is_ok()
}

/// The timer of a workload that is, or recently was, unhealthy in one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Timer {
    /// The health that the workload has had from `since` on.
    pub health: Health,
    pub since: Timestamp,
    /// The time for which the workload was Unhealthy before `since`.
    pub unhealthy_seconds: i64,
}

/// The timers of a binding, by cluster.
pub type Timers = BTreeMap<String, Timer>;

/// The time for which a cluster is a last resort, because the workload has failed or was stuck there.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Backoff {
    pub until: Timestamp,
    pub failures: u32,
}

/// The replicas of a cluster that find no node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Stuck {
    /// Since when they are stuck, or since when some last moved.
    pub since: Option<Timestamp>,
    /// Whether no other cluster could take them.
    pub is_held: bool,
}

/// The state of a workload when one of its copies began to leave.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Departure {
    /// The `creationTimestamp` of the copy's eviction task.
    pub since: Timestamp,
    /// The replicas that served in the other clusters.
    pub served: i64,
    /// The replicas that had a cluster.
    pub placed: i64,
    pub is_drain: bool,
}

/// The way back to the clusters that a FleetUpgrade has drained.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Evacuation {
    /// The division before the first drain.
    pub division: Vec<TargetCluster>,
    /// The clusters that the workload has left, each with the end of its drain.
    pub left: ByCluster<Option<Timestamp>>,
    /// Those of them that lack the capacity after their drain. They are not given up, because the upgrade may have broken their nodes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub full: BTreeSet<String>,
}

impl Evacuation {
    /// Returns whether the workload has yet to return to a cluster.
    pub fn is_due_in(&self, cluster: &str) -> bool {
        self.left.contains_key(cluster) && !self.full.contains(cluster)
    }
}

/// The rebalancing state of a binding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RebalanceState {
    /// When the violation was first seen, or when the last move ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) since: Option<Timestamp>,
    /// The move in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) moving: Option<ActiveMove>,
    /// The last attempt. Another move starts only if the violation is smaller, or the cells or the template changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tried: Option<Attempt>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ActiveMove {
    pub begun: Timestamp,
    pub from: ByCluster<i32>,
    pub to: ByCluster<i32>,
    pub tried: Attempt,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub excess: Excess,
    /// A hash of the cells, the constraints and the replica count at the time of the attempt.
    pub cells: u64,
    pub generation: i64,
}

/// Returns the stored memory if it has a part. The callers ask once for each cluster, and most bindings have no such part to decode.
fn with_part(binding: &ResourceBinding, part: &str) -> Option<Memory> {
    let text = binding::annotation(binding, ANNOTATION)?;
    if !text.contains(part) {
        return None;
    }
    serde_json::from_str(text).ok()
}

impl Memory {
    /// Reads a binding. A record that is missing or malformed is empty.
    pub fn read(binding: &ResourceBinding) -> Self {
        let text = binding::annotation(binding, ANNOTATION);
        let mut memory: Self = text
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default();
        memory.stuck.retain(|_, stuck| stuck.since.is_some());
        memory
    }

    /// Stores the parts that are not empty.
    pub(crate) fn write(&self, binding: &mut ResourceBinding) {
        static EMPTY: LazyLock<Value> = LazyLock::new(|| json!(Memory::default()));
        let mut record = json!(self);
        if record == *EMPTY {
            return binding::annotate(binding, ANNOTATION, None);
        }
        if let Value::Object(parts) = &mut record {
            parts.retain(|name, part| *part != EMPTY[name]);
        }
        record["version"] = VERSION.into();
        binding::annotate(binding, ANNOTATION, Some(record.to_string()));
    }

    /// Estimates the division before evictions that have no record, because Karmada began them or the workload was not divided
    /// then. What a cluster does not serve yet may be what it has gained.
    pub(crate) fn estimate_shares(
        &mut self,
        spec: &ResourceBindingSpec,
        observed: ObservedState<'_>,
    ) {
        // A task that a user has just added has changed no share yet.
        let begun = (spec.graceful_eviction_tasks.iter())
            .filter(|task| !has(&spec.clusters, &task.from_cluster));
        if self.shares_before.is_empty()
            && binding::is_divided(spec)
            && begun.clone().next().is_some()
        {
            let served = spec
                .clusters
                .iter()
                .map(|TargetCluster { name, replicas, .. }| {
                    let serving = observed.copy(name).map_or(0, |copy| copy.serving);
                    (
                        name.clone(),
                        serving
                            .try_into()
                            .map_or(*replicas, |serving: i32| serving.min(*replicas)),
                    )
                });
            self.shares_before = (served
                .chain(begun.map(|task| (task.from_cluster.clone(), task.replicas.unwrap_or(0)))))
            .collect();
        }
    }

    /// Returns the clusters whose backoff runs, each with its end.
    pub fn avoided(&self, now: Timestamp) -> impl Iterator<Item = (&String, Timestamp)> {
        (self
            .backoffs
            .iter()
            .map(|(cluster, one)| (cluster, one.until)))
        .filter(move |(_, until)| *until > now)
    }

    /// Returns the record of a task's copy, unless that is of an earlier task.
    pub(crate) fn departure(&self, task: &GracefulEvictionTask) -> Option<Departure> {
        let since = task.creation_timestamp.as_ref()?.0;
        self.departures
            .get(&task.from_cluster)
            .copied()
            .filter(|one| one.since == since)
    }
}

/// Returns whether replicas are stuck in a cluster. Its agent is then asked to count those that have a node.
pub(crate) fn is_stuck_in(binding: &ResourceBinding, cluster: &str) -> bool {
    with_part(binding, "stuck").is_some_and(|memory| {
        memory
            .stuck
            .get(cluster)
            .is_some_and(|stuck| stuck.since.is_some())
    })
}

/// Returns whether a workload has been preempted in a cluster, and is not yet placed as it would be otherwise.
pub(crate) fn is_preempted_in(binding: &ResourceBinding, cluster: &str) -> bool {
    with_part(binding, "preempted").is_some_and(|memory| memory.preempted.contains_key(cluster))
}

/// Returns whether a binding has to be reconciled when capacity changes, although its `Scheduled` condition may be True.
pub fn waits_for_capacity(binding: &ResourceBinding) -> bool {
    let degraded = (binding.status.as_ref())
        .and_then(|status| condition::find(&status.conditions, well_known::DEGRADED));
    with_part(binding, "preempted").is_some_and(|memory| !memory.preempted.is_empty())
        || with_part(binding, "stuck")
            .is_some_and(|memory| memory.stuck.values().any(|stuck| stuck.is_held))
        || (binding::annotation(binding, PREEMPTIBLE_ANNOTATION).is_some()
            && binding.spec.schedule_priority.is_some()
            && degraded.is_some_and(|degraded| degraded.status == "True"))
}

/// Returns the clusters of a division.
pub(crate) fn targets_of(shares: &ByCluster<i32>) -> Vec<TargetCluster> {
    (shares.iter().filter(|(_, replicas)| **replicas > 0))
        .map(|(name, replicas)| target(name, *replicas))
        .collect()
}

pub(crate) fn shares_of(clusters: &[TargetCluster]) -> ByCluster<i32> {
    clusters
        .iter()
        .map(|target| (target.name.clone(), target.replicas))
        .collect()
}
