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
        Check = crate::ReadinessCheck;
        Lane = crate::PriorityLevel;
        LaneOf = crate::PriorityClassifier;
        PIECE = crate::CHUNK_SIZE;
        Role = crate::RoleFn;
        Route = crate::NonResourceHandler;
        local = crate::loopback;
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_api::auth`"]
    pub mod access {
        pub use crate::auth::*;
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_api::auth::bootstrap`"]
        pub mod bootstrap {
            pub use crate::auth::bootstrap::*;
            aliases! {
                NotAToken = crate::auth::bootstrap::InvalidBootstrapToken;
            }
        }
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_api::auth::chain`"]
        pub mod chain {
            pub use crate::auth::chain::*;
            aliases! {
                Verdict = crate::auth::chain::AuthorizationResult;
            }
        }
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_api::auth::impersonation`"]
        pub mod impersonation {
            pub use crate::auth::impersonation::*;
            aliases! {
                complete = crate::auth::impersonation::add_implicit_groups;
                wanted = crate::auth::impersonation::requested_user;
            }
        }
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_api::auth::masters`"]
        pub mod masters {
            pub use crate::auth::masters::*;
            aliases! {
                everything = crate::auth::masters::wildcard_rules;
            }
        }
        #[doc(hidden)]
        #[deprecated = "use `evenkeel_api::auth::serviceaccount`"]
        pub mod serviceaccount {
            pub use crate::auth::serviceaccount::*;
            aliases! {
                ServiceAccounts = crate::auth::serviceaccount::ServiceAccountAuthenticator;
            }
            #[doc(hidden)]
            #[deprecated = "use `evenkeel_api::auth::serviceaccount::keys`"]
            pub mod keys {
                pub use crate::auth::serviceaccount::keys::*;
                aliases! {
                    settle = crate::auth::serviceaccount::keys::rotate;
                }
            }
            #[doc(hidden)]
            #[deprecated = "use `evenkeel_api::auth::serviceaccount::token`"]
            pub mod token {
                pub use crate::auth::serviceaccount::token::*;
                aliases! {
                    About = crate::auth::serviceaccount::token::KubernetesClaims;
                    Named = crate::auth::serviceaccount::token::NameAndUid;
                }
            }
        }
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_api::crd`"]
    pub mod definition {
        pub use crate::crd::*;
        aliases! {
            Definitions = crate::crd::CrdRegistrar;
        }
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_api::status`"]
    pub mod failure {
        pub use crate::status::*;
        aliases! {
            Failure = crate::status::StatusError;
            MAX_TOLD = crate::status::MAX_CAUSES_BYTES;
        }
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_api::render`"]
    pub mod show {
        pub use crate::render::*;
        aliases! {
            jsonpath = evenkeel_shared::json::path;
        }
    }
}

pub(crate) mod clock {
    aliases! {
        seconds = crate::clock::format_rfc3339;
    }
}

pub(crate) mod kind {
    aliases! {
        Deed = crate::kind::ActionHandler;
        Derivation = crate::kind::VirtualResource;
        Elsewhere = crate::kind::ConnectSubresource;
        FieldPlace = crate::kind::FieldMapping;
        Plain = crate::kind::DefaultStrategy;
        Surroundings = crate::kind::ChangeTracker;
        done = crate::kind::success_status;
    }
}

pub(crate) mod object {
    aliases! {
        parse = evenkeel_shared::json::parse;
    }
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_api::object::limits`"]
    pub mod bounds {
        aliases! {
            MAX_DEPTH = evenkeel_shared::json::limits::MAX_DEPTH;
            MAX_WEIGHT = evenkeel_shared::json::limits::MAX_WEIGHT;
            VALUE_WEIGHT = evenkeel_shared::json::limits::VALUE_WEIGHT;
        }
    }
}

pub(crate) mod object_typed {
    aliases! {
        metadata = crate::compat::typed_metadata;
    }
}

pub(crate) mod protobuf {
    aliases! {
        Opened = crate::protobuf::Envelope;
    }
}

pub(crate) mod request {
    #[doc(hidden)]
    #[deprecated = "use `evenkeel_api::request::quote`"]
    pub mod syntax {
        pub use crate::request::quote::*;
        aliases! {
            MAX_DEPTH = crate::compat::JSON_MAX_DEPTH;
            problem = crate::compat::json_problem;
        }
    }
}

pub(crate) mod request_accept {
    aliases! {
        Discovery = crate::request::accept::DiscoveryFormat;
        Shape = crate::request::accept::Representation;
        produced = crate::request::accept::check_media_type;
        unacceptable = crate::request::accept::not_acceptable_error;
    }
}

pub(crate) mod request_body {
    aliases! {
        Media = crate::request::body::MediaType;
        Read = crate::request::body::DecodedBody;
        no_object = crate::request::body::not_an_object_message;
        no_version = crate::request::body::version_kind_message;
        without_schema = crate::request::body::unknown_field_warnings;
    }
}

pub(crate) mod request_query {
    aliases! {
        Match = crate::request::query::ResourceVersionMatch;
    }
}

pub(crate) mod request_token {
    aliases! {
        Token = crate::request::token::ContinueToken;
    }
}

pub(crate) mod server {
    aliases! {
        Check = crate::server::ReadinessCheck;
        Lane = crate::server::PriorityLevel;
        LaneOf = crate::server::PriorityClassifier;
        Role = crate::server::RoleFn;
        Route = crate::server::NonResourceHandler;
    }
}

/// Returns why a text is not JSON.
pub fn json_problem(text: &[u8]) -> Option<String> {
    crate::request::body::json(text).err()
}

/// The depth that the former JSON scanner accepted.
pub const JSON_MAX_DEPTH: usize = 100;

/// Checks the metadata of an object. Built-in and custom kinds have the same messages.
pub fn typed_metadata(
    object: &mut serde_json::Value,
    _builtin: bool,
) -> Result<Vec<String>, String> {
    crate::object::typed::check_metadata(object)
}
