//! The planner's entry points. [`plan`] is the whole path from a policy to its Works.

pub use self::schedule::{Scheduled, adjust_for_evictions, schedule};
pub use crate::planner::{
    dry_run,
    input::{Priority, Snapshot},
    observe::{Interpreted, interpret},
    output::{Action, Plan, PlannedAction},
    place::{Hold, Placed},
    plan, render_and_aggregate,
};
#[doc(hidden)]
pub use crate::{
    brakes::{clock_step, pending, withhold},
    planner::{deliver::twins, dry_run_with, plan_with, steady},
};

/// Schedules a template within the quotas of its namespace, and begins its evictions. Returns `None` if it should have no binding.
pub fn place<'a>(snapshot: &Snapshot<'a>, template: &Interpreted<'a>) -> Option<Placed> {
    let mut placed = crate::planner::decide(snapshot, template, None)?;
    crate::planner::with_departures(snapshot, template, &mut placed);
    Some(placed)
}

/// Reads from a resource template what the later passes need.
pub mod interpret {
    #[doc(hidden)]
    pub use crate::planner::input::{MoveInputs, PodLabels};
    pub use crate::planner::observe::{Interpreted, interpret};
}

/// The state of rebalancing.
pub mod rebalance {
    pub use crate::{
        compat::{cancel_rebalancing as cancel, is_rebalancing as is_in_progress},
        planner::observe::memory::{REBALANCE_ANNOTATION as ANNOTATION, RebalanceState},
    };
}

/// Chooses the clusters of a binding.
pub mod schedule {
    pub use crate::{
        compat::{Scheduled, adjust_for_evictions, schedule},
        planner::place::Placed,
    };
}

/// Asks the placement crate about one template.
pub mod scheduler {
    pub use crate::{
        compat::Scheduler,
        planner::observe::order::{AWAITING_OVERRIDES, AWAITING_PRIORITY},
    };
}

#[doc(hidden)]
pub mod preemption {
    pub use crate::planner::{
        input::preemption::*,
        nominate,
        observe::{memory::waits_for_capacity, reports::has_pending_pods},
        place::{
            need::{Reports, awaits_nodes},
            preemption::{Nomination, Owner, RENEWAL_SECONDS},
        },
    };
}
