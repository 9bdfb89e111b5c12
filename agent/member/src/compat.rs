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
    #[deprecated = "use `evenkeel_member::client`"]
    pub mod call {
        pub use crate::client::*;
        aliases! {
            Caller = crate::client::ApiClient;
            Failure = crate::client::RequestError;
            chain = crate::client::error_chain;
        }
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_member::watcher`"]
    pub mod follow {
        pub use crate::watcher::*;
        aliases! {
            Target = crate::watcher::WatchTarget;
            follow = crate::watcher::list_and_watch;
        }
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_member::member`"]
    pub mod site {
        pub use crate::member::*;
        aliases! {
            Findings = crate::member::StatusSource;
            Site = crate::member::MemberRuntime;
        }
    }
}

pub(crate) mod deliver {
    aliases! {
        Engine = crate::deliver::WorkController;
        works_of = crate::deliver::works_path;
    }
}

pub(crate) mod status {
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_member::status::pod_locations`"]
    pub mod asked {
        pub use crate::status::pod_locations::*;
        aliases! {
            Asked = crate::status::pod_locations::PodLocationIndex;
            Question = crate::status::pod_locations::PodLocationRequest;
            is_only_told = crate::status::pod_locations::only_cells_changed;
        }
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_member::status::cache`"]
    pub mod census {
        pub use crate::status::cache::*;
        aliases! {
            Amounts = crate::status::cache::ResourceAmounts;
            Census = crate::status::cache::NodePodCache;
            Group = crate::status::cache::PodGroup;
            Groups = crate::status::cache::PodGroups;
            Resident = crate::status::cache::BoundPod;
        }
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_member::status::topology`"]
    pub mod surveyor {
        pub use crate::status::topology::*;
        aliases! {
            Surveyor = crate::status::topology::TopologyReporter;
        }
    }
}

pub(crate) mod status_apis {
    aliases! {
        Catalogue = crate::status::apis::DiscoveredApis;
    }
}

pub(crate) mod status_cells {
    aliases! {
        Survey = crate::status::cells::TopologySnapshot;
        matters = crate::status::cells::is_significant_change;
        survey = crate::status::cells::compute_topology;
    }
}

pub(crate) mod status_items {
    aliases! {
        Looks = crate::status::items::NodeProfile;
        Subject = crate::status::items::WorkloadId;
    }
}

pub(crate) mod status_report {
    aliases! {
        Report = crate::status::report::StatusReport;
    }
}

pub(crate) mod status_watchers {
    aliases! {
        Count = crate::status::watchers::CacheHandle;
        Served = crate::status::watchers::DiscoveryState;
        Standing = crate::status::watchers::ClusterState;
        keep_served = crate::status::watchers::run_discovery;
        newer = crate::status::watchers::update_if_newer;
    }
}
