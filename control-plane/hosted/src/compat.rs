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
    #[deprecated = "use `evenkeel_hosted::equality`"]
    pub mod same {
        pub use crate::equality::*;
        aliases! {
            given = crate::equality::non_null;
            is_left = crate::equality::defers_to_cloud;
            minor = crate::equality::minor_version;
            same = crate::equality::values_equal;
        }
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_hosted::reconcile`"]
    pub mod turn {
        pub use crate::reconcile::*;
        aliases! {
            Ledger = crate::reconcile::ObjectWriter;
            Part = crate::reconcile::ObjectPart;
            Told = crate::reconcile::HostedEvent;
            Turn = crate::reconcile::ReconcileOutcome;
            turn = crate::reconcile::reconcile;
        }
    }
}

pub(crate) mod change {
    aliases! {
        Step = crate::change::PathSegment;
    }
}

pub(crate) mod merge {
    aliases! {
        Input = crate::merge::MergeInput;
        Outcome = crate::merge::MergeOutcome;
        Verdict = crate::merge::MergeAction;
        fill = crate::merge::fill_from_upstream;
        is_on = crate::merge::is_switch_on;
        is_shown = crate::merge::is_visible_upstream;
        settle = crate::merge::apply_to_base;
        verdict = crate::merge::classify;
    }
}

pub(crate) mod operation {
    aliases! {
        LONGEST_PATIENCE = crate::operation::MAX_OVERDUE_HOURS;
    }
}

pub(crate) mod provider {
    aliases! {
        Access = crate::provider::ClusterAccess;
        Found = crate::provider::OperationLookup;
    }
}
