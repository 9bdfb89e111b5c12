//! Moving workloads away from clusters that fail, and from where they fail themselves.
//!
//! All of it is pure and is asked as a part of a template's own decision (`crate::propagation::decide`), so that a task
//! and the placement that replaces the copy are one write:
//!
//! - [`observed`]: what is known of the copies at one moment: which is well, which is not
//! - [`taint_eviction`]: who has to leave a cluster for its taints
//! - [`application`]: who has to leave a cluster because it fails there
//! - [`graceful_eviction`]: graceful eviction tasks: how they begin, end and are called off
//! - [`state_preservation`]: what the new copy is told of the old one's state
//! - [`eviction`]: all of it for one binding
//! - [`crate::plan::rebalance`]: replicas that move for the sake of their spread
//! - [`handover`]: replicas that move between copies that stay
//! - [`limiter`]: how many may begin at a time, and when none may
//! - [`evenkeel_control_plane::controllers::propagation::eviction_metrics`]: the same in numbers
//! - [`evenkeel_control_plane::controllers::propagation::eviction_gate`]: the shell
//!
//! The rules:
//!
//! 1. An eviction begins only together with a placement that takes all of what leaves. Nothing is left without a cluster.
//! 2. The old copy stays until every copy of the placement is well at the template's generation, or until the task's time
//!    is over and at least one is.
//! 3. A cluster, or an application, that recovers before that keeps its copy, and what was to replace it goes.
//! 4. A decision that leaves a cluster for another, because the fleet or the policy changed, keeps the old copy in the same
//!    way. One that takes the cluster back keeps it for good.
//! 5. Replicas that move from one copy to others that stay, or join, run there before the first copy gives them up.
//! 6. A cluster that is not Ready is left only if something is gained by it: a copy elsewhere that was not there.

pub mod application;
pub mod eviction;
pub mod graceful_eviction;
pub mod handover;
pub mod limiter;
pub mod observed;
pub mod state_preservation;
pub mod taint_eviction;

use std::time::Duration;

/// Who writes tasks because of taints. The word is the reference's.
pub const TAINT_PRODUCER: &str = "TaintManager";
/// Why: a taint of the cluster is not tolerated, or no longer.
pub const TAINT_REASON: &str = "TaintUntolerated";
/// Who writes tasks because an application fails.
pub const APPLICATION_PRODUCER: &str = "ApplicationFailover";
/// Why: it was unhealthy for longer than its policy tolerates.
pub const APPLICATION_REASON: &str = "ApplicationFailure";
/// Who writes tasks because placement left a cluster for another, which has to be well first.
pub const PLACEMENT_PRODUCER: &str = "Placement";
/// Why.
pub const PLACEMENT_REASON: &str = "Rescheduled";

/// Why replicas move that fail nowhere: topology spread constraints are violated.
pub const SPREAD_REASON: &str = "SpreadViolated";

/// What holds for all bindings; times in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The switch. While it is off nothing begins; what has begun goes on to its end.
    pub enabled: bool,
    /// For how long a placement that does not speak of it tolerates a cluster that is not Ready.
    pub toleration: i64,
    /// How long an old copy is kept at most, where the task does not say.
    pub timeout: i64,
    /// For how long topology spread constraints are violated before replicas move; `None`: they never do. Has nothing to do
    /// with `enabled`.
    pub rebalance: Option<i64>,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            enabled: false,
            toleration: 300,
            timeout: 600,
            rebalance: Some(300),
        }
    }
}

/// Whether evictions may begin now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Gate {
    /// They may.
    #[default]
    Open,
    /// Too many clusters are not Ready at once: from those nothing is taken away.
    Braked,
    /// The control plane has just started, and has not heard everybody yet.
    Settling,
    /// Others have begun a moment ago.
    Slow,
}

/// The rules and the gate, as they stand when a decision is made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Situation {
    pub rules: Rules,
    pub gate: Gate,
}

/// How failover runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Knobs {
    pub rules: Rules,
    /// Between two evictions that begin.
    pub spacing: Duration,
    /// After a start, and after a cluster came back: until everybody had the time to be heard.
    pub settling: Duration,
}
