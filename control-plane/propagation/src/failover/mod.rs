//! Failover: evicts workloads from failed or tainted clusters, and from clusters in which the application is unhealthy. It runs as part of
//! [`crate::plan`]. See docs/concepts/failover.md.

pub use crate::planner::input::failover::{
    APPLICATION_PRODUCER, APPLICATION_REASON, FailoverConfig, FailoverRules, FailoverState,
    GateState, PLACEMENT_PRODUCER, PLACEMENT_REASON, SPREAD_REASON, TAINT_PRODUCER, TAINT_REASON,
};
#[doc(hidden)]
pub use crate::planner::{input::failover::DRAIN_FOR_UPGRADE, observe::policy::is_leader};

pub mod limiter;

/// The timers of application failover.
pub mod application {
    pub use crate::{
        compat::{due_failures as due_evictions, read_timers as read, write_timers as write},
        planner::{
            causes::application::observe,
            observe::memory::{TIMERS_ANNOTATION, Timer, Timers},
        },
    };
}

/// The events of evictions.
pub mod eviction {
    pub use crate::{
        compat::{AdjustedDecision, finish},
        planner::output::{EvictionEvent, RebalanceStage, Transition},
    };
}

/// The `gracefulEvictionTasks` of a binding.
pub mod graceful_eviction {
    pub use crate::{
        compat::{cancellable_clusters, remove_ended, waits_for_purge},
        planner::{
            observe::tasks::{cancel, clusters_keeping_work, next_expiry, start},
            output::EndReason,
        },
    };
}

/// Replicas that move between clusters that both keep the workload.
pub mod handover {
    pub use crate::{
        compat::{annotate_handover as annotate, handover},
        planner::{observe::memory::HANDOVER_ANNOTATION as ANNOTATION, pace::handover::Handover},
    };
}

/// The state of a workload in its clusters.
pub mod observed {
    pub use crate::planner::{input::failover::RecentlyReady, observe::state::ObservedState};
}

/// The state that a replacement inherits.
pub mod state_preservation {
    pub use crate::planner::observe::state_preservation::{StateError, labels, read_state};
}

/// Evictions for `NoExecute` taints.
pub mod taint_eviction {
    pub use crate::{
        compat::{DueEvictions, due_taints as due_evictions},
        planner::observe::{
            policy::{is_drained, purge_mode, schedulable_fleet, tolerations},
            tasks::DueEviction,
        },
    };
}
