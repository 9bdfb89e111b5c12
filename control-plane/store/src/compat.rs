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
        AttributesOf = crate::AttributeExtractor;
        Content = crate::ContentSummary;
        Restored = crate::RestoreSummary;
    }
}

pub(crate) mod engine_etcd {
    aliases! {
        Login = crate::engine::etcd::EtcdCredentials;
    }
}

pub(crate) mod migrate {
    aliases! {
        Content = crate::migrate::ContentSummary;
    }
}

pub(crate) mod options {
    aliases! {
        AttributesOf = crate::options::AttributeExtractor;
    }
}

pub(crate) mod restore {
    aliases! {
        Restored = crate::restore::RestoreSummary;
    }
}
