//! The names that 0.1.0 had for items that have been renamed or moved since.
//!
//! Each top-level module here is re-exported by the module whose path it is named after. Code in this workspace uses the new names.
#![allow(deprecated, reason = "the aliases refer to each other")]

macro_rules! aliases {
    ($($old:ident = $($new:ident)::+;)+) => {$(
        #[doc(hidden)]
        #[deprecated = concat!("use `", stringify!($($new)::+), "`")]
        pub use $($new)::+ as $old;
    )+};
}

pub(crate) mod root {
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_placement::cluster_spread`"]
    pub mod groups {
        pub use crate::cluster_spread::*;
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_placement::cluster_spread::clusters`"]
        pub mod clusters {
            pub use crate::cluster_spread::clusters::*;
            aliases! {
                room = crate::cluster_spread::clusters::total_capacity;
            }
        }
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_placement::cluster_spread::order`"]
        pub mod order {
            pub use crate::cluster_spread::order::*;
            aliases! {
                Need = crate::cluster_spread::order::CapacityNeed;
            }
        }
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_placement::reservations`"]
    pub mod occupancy {
        pub use crate::reservations::*;
        aliases! {
            Copy = crate::reservations::ClusterReplicas;
            Held = crate::reservations::WorkloadReservations;
            Holding = crate::reservations::WorkloadPlacement;
            LONGEST = crate::reservations::RESERVATION_TTL_SECONDS;
            OLDER = crate::reservations::STALE_REPORT_SECONDS;
            Occupancy = crate::reservations::ReservationTracker;
            Others = crate::reservations::OtherWorkloads;
            REPORTED = crate::reservations::REPORT_DELAY_SECONDS;
        }
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_placement::topology_spread`"]
    pub mod spread {
        pub use crate::topology_spread::*;
        aliases! {
            Incoming = crate::topology_spread::IncomingPod;
        }
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_placement::topology_spread::batch`"]
        pub mod batch {
            pub use crate::topology_spread::batch::*;
            aliases! {
                TooMuch = crate::topology_spread::batch::WorkLimitExceeded;
                place_beside = crate::topology_spread::batch::place_with_existing;
            }
        }
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_placement::topology_spread::check`"]
        pub mod check {
            pub use crate::topology_spread::check::*;
            aliases! {
                Fault = crate::topology_spread::check::PlanViolation;
            }
        }
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_placement::topology_spread::constraint`"]
        pub mod constraint {
            pub use crate::topology_spread::constraint::*;
            aliases! {
                Counted = crate::topology_spread::constraint::CountedPods;
            }
        }
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_placement::topology_spread::defaults`"]
        pub mod defaults {
            pub use crate::topology_spread::defaults::*;
            aliases! {
                Applicable = crate::topology_spread::defaults::ApplicableConstraints;
            }
        }
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_placement::topology_spread::explain`"]
        pub mod explain {
            pub use crate::topology_spread::explain::*;
            aliases! {
                Answer = crate::topology_spread::explain::NodeOutcome;
                Facts = crate::topology_spread::explain::NodeDetails;
                PlaceReport = crate::topology_spread::explain::NodeReport;
            }
        }
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_placement::topology_spread::filter`"]
        pub mod filter {
            pub use crate::topology_spread::filter::*;
            aliases! {
                Refusal = crate::topology_spread::filter::SkewViolation;
                Verdict = crate::topology_spread::filter::FilterResult;
            }
        }
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_placement::topology_spread::nodes`"]
        pub mod places {
            pub use crate::topology_spread::nodes::*;
            aliases! {
                Places = crate::topology_spread::nodes::NodeSet;
            }
        }
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_placement::topology_spread::plan`"]
        pub mod plan {
            pub use crate::topology_spread::plan::*;
            aliases! {
                Wish = crate::topology_spread::plan::SpreadRequest;
            }
        }
    }
}

pub(crate) mod candidates {
    aliases! {
        explain = crate::candidates::no_fit_message;
        reasons = crate::candidates::format_rejections;
    }
}

pub(crate) mod capacity {
    aliases! {
        Replica = crate::capacity::ReplicaRequests;
        Taken = crate::capacity::ReservedCapacity;
        left = crate::capacity::unreserved;
        room = crate::capacity::available;
    }
}

pub(crate) mod claim {
    aliases! {
        Closeness = crate::claim::ImplicitPriority;
        Contender = crate::claim::CandidatePolicy;
        closeness = crate::claim::implicit_priority;
    }
}

pub(crate) mod decision {
    aliases! {
        Asked = crate::decision::SchedulingRequest;
        Tally = crate::decision::FilterCounts;
        Wait = crate::decision::WaitReason;
        standing = crate::decision::remaining_clusters;
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_placement::decision::explanation`"]
    pub mod account {
        pub use crate::decision::explanation::*;
        aliases! {
            Account = crate::decision::explanation::DecisionExplanation;
            Answer = crate::decision::explanation::ClusterOutcome;
            Term = crate::decision::explanation::TermResult;
            Verdict = crate::decision::explanation::ClusterResult;
        }
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_placement::decision::cell_capacity`"]
    pub mod ground {
        pub use crate::decision::cell_capacity::*;
        aliases! {
            Ground = crate::decision::cell_capacity::CellTable;
            Held = crate::decision::cell_capacity::ReportedPods;
        }
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_placement::decision::eligible_nodes`"]
    pub mod reach {
        pub use crate::decision::eligible_nodes::*;
        aliases! {
            Reach = crate::decision::eligible_nodes::NodeFilter;
        }
    }
}

pub(crate) mod decision_cells {
    aliases! {
        Layout = crate::decision::cells::CellLayout;
        NoPlace = crate::decision::cells::UnplacedReplicas;
        Pod = crate::decision::cells::PodTemplateInfo;
    }
}

pub(crate) mod decision_choice {
    aliases! {
        Choice = crate::decision::choice::Assignment;
        Refusal = crate::decision::choice::AssignmentError;
    }
}

pub(crate) mod decision_outcome {
    aliases! {
        Tally = crate::decision::outcome::FilterCounts;
    }
}

pub(crate) mod division_assign {
    aliases! {
        Demand = crate::division::assign::DivisionRequest;
    }
}

pub(crate) mod division_check {
    aliases! {
        Fault = crate::division::check::DivisionViolation;
    }
}

pub(crate) mod division_completions {
    aliases! {
        divide_on = crate::division::completions::divide_remainder;
        wanted = crate::division::completions::desired_completions;
    }
}

pub(crate) mod division_webster {
    aliases! {
        ByName = crate::division::webster::TieBreak;
    }
}

pub(crate) mod unsupported {
    aliases! {
        idle = crate::unsupported::admission_warnings;
        refused = crate::unsupported::admission_errors;
    }
}
