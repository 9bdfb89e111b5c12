//! The failover settings, and the names that eviction tasks carry.

use std::{collections::BTreeMap, time::Duration};

/// The `producer` of eviction tasks for taints, as in Karmada.
pub(crate) const TAINT_PRODUCER: &str = "TaintManager";
/// The task's `reason` when a taint is not tolerated or its toleration has expired.
pub const TAINT_REASON: &str = "TaintUntolerated";
/// The `producer` of eviction tasks for unhealthy applications.
pub(crate) const APPLICATION_PRODUCER: &str = "ApplicationFailover";
/// The task's `reason` when the application was unhealthy for longer than its policy tolerates.
pub const APPLICATION_REASON: &str = "ApplicationFailure";
/// The `producer` of eviction tasks for clusters that a new placement drops.
pub(crate) const PLACEMENT_PRODUCER: &str = "Placement";
/// The reason of the eviction task of a cluster that has lost a label which the placement selects, and that no other replaces.
pub(crate) const RELABELLED_REASON: &str = "ClusterLabelsChanged";
/// The seconds for which the workload stays in such a cluster.
pub(crate) const RELABELLED_SECONDS: i32 = 60;
/// The task's `reason` when the placement changed.
pub const PLACEMENT_REASON: &str = "Rescheduled";

/// The `producer` of eviction tasks for a workload of higher priority.
pub const PREEMPTION_PRODUCER: &str = "Preemption";

/// The reason of rebalancing moves: topology spread constraints are violated.
pub const SPREAD_REASON: &str = "SpreadViolated";

/// The failover settings that apply to all bindings. Durations are in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailoverRules {
    /// The value of `--failover`, or in [`Facts`](crate::observe::Facts) whether that or the policy lets the template fail over.
    pub enabled: bool,
    /// How long a cluster that is not Ready is tolerated, unless the placement has its own toleration.
    pub toleration: i64,
    /// The grace period of eviction tasks that do not set one.
    pub timeout: i64,
    /// How long topology spread constraints have to be violated before replicas move. `None` disables rebalancing, which is
    /// independent of `enabled`.
    pub rebalance: Option<i64>,
}

impl Default for FailoverRules {
    fn default() -> Self {
        Self {
            enabled: false,
            toleration: 300,
            timeout: 600,
            rebalance: Some(300),
        }
    }
}

/// Whether evictions may start now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GateState {
    /// Evictions may start.
    #[default]
    Open,
    /// Too many clusters are not Ready, so nothing is evicted from those clusters.
    FleetUnhealthy,
    /// The control plane has just started, and has not received every cluster's heartbeat yet.
    WarmingUp,
    /// The eviction rate limit is exhausted.
    RateLimited,
}

/// The failover rules and the state of the eviction gate during one reconcile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailoverState {
    pub rules: FailoverRules,
    pub gate: GateState,
}

/// The failover configuration of the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailoverConfig {
    pub rules: FailoverRules,
    /// The minimum time between the starts of two evictions.
    pub interval: Duration,
    /// How long health reports are ignored after the control plane starts or a cluster becomes Ready.
    pub warm_up: Duration,
}

/// The clusters that became Ready so recently that their last reports may be out of date. An agent reports only changes, so
/// no report confirms an unchanged status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentlyReady {
    /// The seconds for which this still applies to all clusters, because the control plane has just started.
    pub all: Option<i64>,
    /// The remaining seconds, by cluster.
    pub clusters: BTreeMap<String, i64>,
}

impl RecentlyReady {
    /// Returns the seconds until a cluster's reports count, or `None` if they count already.
    pub fn remaining_seconds(&self, cluster: &str) -> Option<i64> {
        self.all.max(self.clusters.get(cluster).copied())
    }
}

/// The reason of a move whose pods find no node.
pub(crate) const STUCK_REASON: &str = "ReplicasStuck";
/// The value of the drain taint after which workloads return.
pub const DRAIN_FOR_UPGRADE: &str = "upgrade";
