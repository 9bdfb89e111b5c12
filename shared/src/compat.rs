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
    aliases! {
        shape = crate::openapi;
        stamps = crate::well_known;
        syntax = crate::validate::names;
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_shared::decode`"]
    pub mod read {
        pub use crate::decode::*;
        aliases! {
            Reading = crate::decode::Decoded;
            Step = crate::decode::PathSegment;
            reach = crate::decode::value_at;
        }
    }
}

pub(crate) mod field {
    aliases! {
        without_html = crate::field::escape_html;
    }
}

pub(crate) mod health {
    aliases! {
        ready = crate::health::ready_condition;
    }
}

pub(crate) mod health_debounce {
    aliases! {
        standing_for = crate::health::debounce::time_since_transition;
    }
}

pub(crate) mod health_probe {
    aliases! {
        Answer = crate::health::probe::ProbeResponse;
        FALLBACK = crate::health::probe::HEALTHZ_PATH;
        HEALTH = crate::health::probe::READYZ_PATH;
        LONGEST_ANSWER = crate::health::probe::MAX_BODY_BYTES;
        verdict = crate::health::probe::classify_response;
        wants_fallback = crate::health::probe::needs_fallback;
    }
}

pub(crate) mod hosted_eks {
    aliases! {
        AUTOSCALED = crate::hosted::eks::AUTOSCALER_TAG;
    }
}

pub(crate) mod topology {
    aliases! {
        MOST_CELLS = crate::topology::MAX_CELLS;
    }
}
