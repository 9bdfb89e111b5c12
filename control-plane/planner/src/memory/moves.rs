//! The part of a binding's record that is about moves: their timers, their backoffs, and the state from which they began.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_placement::decision::balance::Excess;
use evenkeel_shared::{binding::GracefulEvictionTask, work::Health};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::ByCluster;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MoveMemory {
    pub timers: Timers,
    /// The most replicas that have served since each timer began.
    pub most_serving: ByCluster<i64>,
    pub backoffs: ByCluster<Backoff>,
    pub stuck: ByCluster<Stuck>,
    pub before: DivisionBefore,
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

/// The division before the moves that are under way. A cancelled eviction, a failed rebalancing and the end of an upgrade all return to it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DivisionBefore {
    pub shares: ByCluster<i32>,
    /// The replicas that had a cluster before a taint evicted some. A strict topology spread does not hold that many back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placed: Option<i64>,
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
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Backoff {
    pub until: Timestamp,
    pub failures: u32,
}

/// The replicas of a cluster that find no node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Stuck {
    /// Since when they are stuck, or since when some last moved.
    pub since: Option<Timestamp>,
    /// Whether no other cluster could take them.
    pub is_held: bool,
}

/// The state of a workload when one of its copies began to leave.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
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
    pub since: Option<Timestamp>,
    /// The move in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moving: Option<ActiveMove>,
    /// The last attempt. Another move starts only if the violation is smaller, or the cells or the template changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tried: Option<Attempt>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveMove {
    pub begun: Timestamp,
    pub to: ByCluster<i32>,
    pub tried: Attempt,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    pub excess: Excess,
    /// A hash of the cells, the constraints and the replica count at the time of the attempt.
    pub cells: u64,
    pub generation: i64,
}

impl MoveMemory {
    /// Forgets the shares before a move unless one may still return to them. Otherwise the next move would take them for its own.
    pub(crate) fn forget_unused_shares(&mut self, has_evictions: bool) {
        let may_return = !self.evacuation.left.is_empty() || self.rebalance.moving.is_some();
        if !has_evictions && !may_return {
            self.before.shares.clear();
        }
    }

    /// Returns the clusters whose backoff runs, each with its end.
    pub fn avoided(&self, now: Timestamp) -> impl Iterator<Item = (&String, Timestamp)> {
        self.backoffs
            .iter()
            .map(|(cluster, backoff)| (cluster, backoff.until))
            .filter(move |(_, until)| *until > now)
    }

    /// Returns the record of a task's copy, unless that is of an earlier task.
    pub(crate) fn departure(&self, task: &GracefulEvictionTask) -> Option<Departure> {
        let since = task.creation_timestamp.as_ref()?.0;
        self.departures
            .get(&task.from_cluster)
            .copied()
            .filter(|departure| departure.since == since)
    }
}
