//! Failover: evicts workloads from failed or tainted clusters, and from clusters in which the application is unhealthy.
//!
//! The functions are pure and run as part of [`crate::plan`], so that an eviction task and the placement that replaces the
//! cluster are one write. See docs/concepts/failover.md.
//!
//! - [`observed`], `copy`: the state of a workload in each cluster
//! - [`taint_eviction`]: evictions for `NoExecute` taints
//! - [`application`]: evictions of unhealthy applications
//! - [`graceful_eviction`]: the eviction tasks of a binding
//! - `exit`: whether a copy may go, and otherwise why not
//! - `backoff`: the clusters in which a workload has failed
//! - [`state_preservation`], `surplus`: the state and the size that a replacement inherits
//! - `shares`: the division that cancelling restores
//! - [`eviction`]: the eviction events of one binding
//! - [`handover`]: replicas that move between clusters that both keep the workload
//! - [`limiter`]: the rate limit and the unhealthy-fleet threshold
//!
//! The rules:
//!
//! 1. An eviction from a Ready cluster starts only together with a placement that takes all evicted replicas, unless it is forced or
//!    a preemption.
//! 2. A workload is evicted from a cluster that is not Ready if another cluster joins the placement or gains replicas.
//! 3. When a change of the fleet or the policy replaces a cluster, that is an eviction too. Choosing the cluster again cancels it.
//! 4. Cancelling is considered before finishing, and `exit` alone finishes an eviction.
//! 5. Replicas that move between target clusters serve in the new cluster before the old one scales down.

pub mod application;
pub(crate) mod backoff;
pub(crate) mod copy;
pub mod eviction;
pub(crate) mod exit;
pub mod graceful_eviction;
pub mod handover;
pub mod limiter;
pub mod observed;
pub(crate) mod shares;
pub mod state_preservation;
pub(crate) mod surplus;
pub mod taint_eviction;

use evenkeel_shared::{binding::ResourceBindingSpec, policy::PurgeMode};

use crate::binding;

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
/// The reason of the eviction task of a cluster that has lost a label which the placement selects, and that no other replaces.
const RELABELLED_REASON: &str = "ClusterLabelsChanged";
/// The seconds for which the workload stays in such a cluster.
const RELABELLED_SECONDS: i32 = 60;
/// The task's `reason` when the placement changed.
pub const PLACEMENT_REASON: &str = "Rescheduled";

/// The `producer` of eviction tasks for a workload of higher priority.
pub(crate) const PREEMPTION_PRODUCER: &str = "Preemption";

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

/// Returns whether objects without pods follow a binding's object. With `Directly`, a custom resource has a move of its own, because
/// it may have one writer. It is internal.
#[doc(hidden)]
pub fn is_leader(spec: &ResourceBindingSpec) -> bool {
    let application = application::behavior(spec).and_then(|rules| rules.purge_mode.clone());
    let modes = [Some(taint_eviction::purge_mode(spec)), application];
    binding::runs_pods(spec)
        || (modes.contains(&Some(PurgeMode::Directly)) && !binding::only_serves_pods(spec))
}
