//! Clients for EKS, GKE and AKS. They read cluster state, start operations and poll them; the hosted controller decides.
//!
//! All requests go through [`transport`], and each cloud has its own modules for its API. Decoding API objects and building
//! requests are pure functions; only the clients do I/O.

#![warn(unreachable_pub)]

pub mod aks;
pub mod aws;
pub mod azure;
pub mod clouds;
mod discovery;
mod document;
pub mod eks;
pub mod env;
pub mod gke;
pub mod google;
mod oauth;
pub mod transport;

use std::sync::Arc;

use evenkeel_hosted::provider::{Class, CloudError};
use jiff::Timestamp;

/// The wall clock, for request signatures and token expiry.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Returns an error for a config field that would make the request invalid.
pub(crate) fn invalid_config(field: &str, why: &str) -> CloudError {
    CloudError {
        class: Class::Invalid,
        code: "InvalidConfig".into(),
        message: format!("{field}: {why}"),
        retry_after: None,
    }
}

/// Returns an error for a part of a credential that cannot be used.
pub(crate) fn invalid_credential(part: &str, why: &str) -> CloudError {
    CloudError {
        class: Class::Credentials,
        code: "InvalidCredential".into(),
        message: format!("{part}: {why}"),
        retry_after: None,
    }
}

/// Returns an error for an HTTP request that could not be built.
pub(crate) fn invalid_request(error: &http::Error) -> CloudError {
    CloudError {
        class: Class::Invalid,
        code: "request".into(),
        message: format!("failed to build the request to the cloud: {error}"),
        retry_after: None,
    }
}

/// Returns an error for a malformed response.
pub(crate) fn invalid_response(why: &str) -> CloudError {
    CloudError {
        class: Class::Unavailable,
        code: "answer".into(),
        message: format!("failed to read the cloud's response: {why}"),
        retry_after: None,
    }
}
