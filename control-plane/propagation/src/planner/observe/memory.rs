//! What the planner remembers between reconciles, and how a binding stores it.
//!
//! Each part has an annotation of its own, in the form that earlier releases read and write, because one of those may lead during an upgrade.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_placement::decision::balance::Excess;
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBinding, ResourceBindingSpec, TargetCluster},
    capacity::PREEMPTIBLE_ANNOTATION,
    condition, well_known,
    work::Health,
};
use jiff::Timestamp;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;

use super::{
    policy::{has, target},
    state::ObservedState,
};
use crate::binding;

pub(crate) type ByCluster<T> = BTreeMap<String, T>;

/// On a binding: the [`Timers`] as JSON.
pub const TIMERS_ANNOTATION: &str = "failover.evenkeel.io/unhealthy";

/// On a binding: the [`RebalanceState`] as JSON.
pub const REBALANCE_ANNOTATION: &str = "placement.evenkeel.io/rebalance";
/// On a binding: its policy has `fencing: Required`.
pub(crate) const FENCING_ANNOTATION: &str = "failover.evenkeel.io/fencing";

/// On a Work: the time since which it asks for more replicas than the binding assigns to its cluster.
pub const HANDOVER_ANNOTATION: &str = "placement.evenkeel.io/gives-up-since";
const MOST_SERVING: &str = "failover.evenkeel.io/most-serving";
const BACKOFFS: &str = "failover.evenkeel.io/avoided";
const STUCK: &str = "placement.evenkeel.io/stuck";
const SHARES_BEFORE: &str = "failover.evenkeel.io/shares-before";
const PLACED_BEFORE: &str = "failover.evenkeel.io/placed-before";
const DEPARTURES: &str = "failover.evenkeel.io/departures";
const SURPLUS: &str = "failover.evenkeel.io/autoscaled-surplus";
const EVACUATION: &str = "placement.evenkeel.io/evacuated";
const PREEMPTED_BY: &str = "placement.evenkeel.io/preempted";
const IN_VAIN: &str = "placement.evenkeel.io/preempts-in-vain";

#[derive(Clone, Debug, Default)]
pub(crate) struct Memory {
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
pub(crate) struct Backoff {
    pub until: Timestamp,
    pub failures: u32,
}

/// The replicas of a cluster that find no node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Stuck {
    /// Since when they are stuck, or since when some last moved.
    pub since: Option<Timestamp>,
    /// Whether no other cluster could take them.
    pub is_held: bool,
    /// The backoff, which releases up to 0.3.0 kept here.
    #[serde(skip_serializing)]
    until: Option<Timestamp>,
    #[serde(skip_serializing)]
    moves: u32,
    #[serde(skip_serializing)]
    may_return: bool,
}

/// The state of a workload when one of its copies began to leave.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Departure {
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
pub(crate) struct Evacuation {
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

fn decode<T: DeserializeOwned + Default>(binding: &ResourceBinding, key: &str) -> T {
    (binding::annotation(binding, key).and_then(|text| serde_json::from_str(text).ok()))
        .unwrap_or_default()
}

fn encode<T: Serialize + Default + PartialEq>(binding: &mut ResourceBinding, key: &str, part: &T) {
    binding::annotate(
        binding,
        key,
        (*part != T::default()).then(|| json!(part).to_string()),
    );
}

impl Memory {
    /// Reads a binding. A part that is missing or malformed is empty.
    pub fn read(binding: &ResourceBinding) -> Self {
        let mut memory = Self {
            timers: decode(binding, TIMERS_ANNOTATION),
            most_serving: decode(binding, MOST_SERVING),
            backoffs: decode(binding, BACKOFFS),
            stuck: decode(binding, STUCK),
            shares_before: decode(binding, SHARES_BEFORE),
            placed_before: decode(binding, PLACED_BEFORE),
            departures: decode(binding, DEPARTURES),
            surplus: decode(binding, SURPLUS),
            evacuation: decode(binding, EVACUATION),
            preempted: decode(binding, PREEMPTED_BY),
            in_vain: decode(binding, IN_VAIN),
            rebalance: decode(binding, REBALANCE_ANNOTATION),
        };
        memory.stuck.retain(|cluster, stuck| {
            if let Some(until) = stuck.until.filter(|_| !stuck.may_return) {
                memory.backoffs.entry(cluster.clone()).or_insert(Backoff {
                    until,
                    failures: stuck.moves,
                });
            }
            stuck.since.is_some()
        });
        memory
    }

    pub fn write(&self, binding: &mut ResourceBinding) {
        binding::write_json(binding, TIMERS_ANNOTATION, &self.timers);
        binding::write_json(binding, MOST_SERVING, &self.most_serving);
        binding::write_json(binding, BACKOFFS, &self.backoffs);
        binding::write_json(binding, STUCK, &self.stuck);
        binding::write_json(binding, SHARES_BEFORE, &self.shares_before);
        encode(binding, PLACED_BEFORE, &self.placed_before);
        binding::write_json(binding, DEPARTURES, &self.departures);
        binding::write_json(binding, SURPLUS, &self.surplus);
        encode(binding, EVACUATION, &self.evacuation);
        binding::write_json(binding, PREEMPTED_BY, &self.preempted);
        binding::write_json(binding, IN_VAIN, &self.in_vain);
        encode(binding, REBALANCE_ANNOTATION, &self.rebalance);
    }

    /// Estimates the division before evictions that have no record, because an earlier release began them or the workload was not divided
    /// then. What a cluster does not serve yet may be what it has gained.
    pub fn estimate_shares(&mut self, spec: &ResourceBindingSpec, observed: ObservedState<'_>) {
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
    pub fn departure(&self, task: &GracefulEvictionTask) -> Option<Departure> {
        let since = task.creation_timestamp.as_ref()?.0;
        self.departures
            .get(&task.from_cluster)
            .copied()
            .filter(|one| one.since == since)
    }
}

/// Returns whether replicas are stuck in a cluster. Its agent is then asked to count those that have a node.
pub(crate) fn is_stuck_in(binding: &ResourceBinding, cluster: &str) -> bool {
    decode::<ByCluster<Stuck>>(binding, STUCK)
        .get(cluster)
        .is_some_and(|one| one.since.is_some())
}

/// Returns whether a workload has been preempted in a cluster, and is not yet placed as it would be otherwise.
pub(crate) fn is_preempted_in(binding: &ResourceBinding, cluster: &str) -> bool {
    decode::<ByCluster<String>>(binding, PREEMPTED_BY).contains_key(cluster)
}

/// Returns whether a binding has to be reconciled when capacity changes, although its `Scheduled` condition may be True.
pub fn waits_for_capacity(binding: &ResourceBinding) -> bool {
    let degraded = (binding.status.as_ref())
        .and_then(|status| condition::find(&status.conditions, well_known::DEGRADED));
    binding::annotation(binding, PREEMPTED_BY).is_some()
        || decode::<ByCluster<Stuck>>(binding, STUCK)
            .values()
            .any(|one| one.is_held)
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
