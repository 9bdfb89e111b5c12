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
    #[deprecated = "use `evenkeel_cloud::env`"]
    pub mod surroundings {
        pub use crate::env::*;
        aliases! {
            Surroundings = crate::env::EnvVars;
        }
    }
}

pub(crate) mod aks_request {
    aliases! {
        From = crate::aks::request::RequestContext;
    }
}

pub(crate) mod aws {
    aliases! {
        Keys = crate::aws::AccessKeys;
        Shared = crate::aws::AwsTransport;
    }
}

pub(crate) mod azure {
    aliases! {
        Condition = crate::azure::Precondition;
        Place = crate::azure::AzureEnvironment;
        Reply = crate::azure::ArmResponse;
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_cloud::azure::environment`"]
    pub mod place {
        pub use crate::azure::environment::*;
        aliases! {
            Place = crate::azure::environment::AzureEnvironment;
        }
    }
}

pub(crate) mod eks {
    aliases! {
        Memory = crate::eks::EksCache;
    }
}

pub(crate) mod eks_request {
    aliases! {
        From = crate::eks::request::RequestContext;
    }
}

pub(crate) mod eks_template {
    aliases! {
        changed = crate::eks::template::apply_changes;
        is_kept = crate::eks::template::is_managed;
        made_by = crate::eks::template::version_for_token;
        made_here = crate::eks::template::owned_versions;
        nobodys = crate::eks::template::placeholder_data;
        of = crate::eks::template::data_for_group;
        show = crate::eks::template::write_to_config;
    }
}

pub(crate) mod gke_request {
    aliases! {
        From = crate::gke::request::RequestContext;
    }
}

pub(crate) mod google_source {
    aliases! {
        Place = crate::google::source::SubjectLocation;
        Places = crate::google::source::TokenEndpoints;
    }
}

pub(crate) mod transport {
    aliases! {
        Answer = crate::transport::HttpResponse;
        Budget = crate::transport::RetryBudget;
        Call = crate::transport::ApiCall;
        Failure = crate::transport::TransportError;
        Http = crate::transport::HttpClient;
        Kind = crate::transport::RequestKind;
        Pace = crate::transport::RateLimiter;
        Trust = crate::transport::TrustStore;
        call = crate::transport::with_retries;
    }
}
