//! Failover: evicts workloads from failed or tainted clusters, and from clusters in which the application is unhealthy.
//!
//! The functions are pure and run as part of [`crate::plan`], so that an eviction task and the placement that replaces the
//! cluster are one write. See docs/concepts/failover.md.
//!
//! - [`observed`]: the health of a workload in each cluster
//! - [`taint_eviction`]: evictions for `NoExecute` taints
//! - [`application`]: evictions of unhealthy applications
//! - [`graceful_eviction`]: the eviction tasks of a binding
//! - [`state_preservation`]: labels that carry state to the replacement
//! - [`eviction`]: the eviction events of one binding
//! - [`handover`]: replicas that move between clusters that both keep the workload
//! - [`limiter`]: the rate limit and the unhealthy-fleet threshold
//!
//! The rules:
//!
//! 1. An eviction starts only together with a placement that takes all evicted replicas. A workload always keeps a cluster.
//! 2. The old member object stays until the workload is healthy at the template's generation in every target cluster, or in at
//!    least one after the grace period.
//! 3. If the cluster or the application recovers before that, the old member object stays and its replacement is removed.
//! 4. When a change of the fleet or the policy replaces a cluster, the old member object is kept in the same way. Choosing the
//!    cluster again cancels the eviction.
//! 5. Replicas that move between target clusters run in the new cluster before the old one scales down.
//! 6. A workload is evicted from a cluster that is not Ready only if another cluster joins the placement or gains replicas.

pub mod application;
pub mod eviction;
pub mod graceful_eviction;
pub mod handover;
pub mod limiter;
pub mod observed;
pub mod state_preservation;
pub mod taint_eviction;

use std::time::Duration;

/// The `producer` of eviction tasks for taints, as in Karmada.
pub const TAINT_PRODUCER: &str = "TaintManager";
/// The task's `reason` when a taint is not tolerated or its toleration has expired.
pub const TAINT_REASON: &str = "TaintUntolerated";
/// The `producer` of eviction tasks for unhealthy applications.
pub const APPLICATION_PRODUCER: &str = "ApplicationFailover";
/// The task's `reason` when the application was unhealthy for longer than its policy tolerates.
pub const APPLICATION_REASON: &str = "ApplicationFailure";
/// The `producer` of eviction tasks for clusters that a new placement drops.
pub const PLACEMENT_PRODUCER: &str = "Placement";
/// The task's `reason` when the placement changed.
pub const PLACEMENT_REASON: &str = "Rescheduled";

/// The reason of rebalancing moves: topology spread constraints are violated.
pub const SPREAD_REASON: &str = "SpreadViolated";

/// The failover settings that apply to all bindings. Durations are in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailoverRules {
    /// The value of `--failover`. If it is false, no failover starts, and running evictions finish.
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
