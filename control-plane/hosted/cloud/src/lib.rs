//! The clients of the clouds that hosted clusters live in: they read, send and follow, and decide nothing.
//!
//! [`transport`] is the one way out; a folder for each cloud knows its API. What a cloud's documents mean and what an
//! operation sends are plain functions of plain data; only the clients themselves do I/O.
#![deny(missing_docs)]

pub mod aks;
pub mod aws;
pub mod azure;
pub mod clouds;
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

/// The wall clock, for signatures and the ends of tokens.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// An error of ours: the request would be wrong, and the field that makes it so is named.
pub(crate) fn invalid(field: &str, why: &str) -> CloudError {
    CloudError {
        class: Class::Invalid,
        code: "InvalidConfig".into(),
        message: format!("{field}: {why}"),
        retry_after: None,
    }
}

/// An error of ours: the credential cannot be used, and its part is named.
pub(crate) fn unusable(part: &str, why: &str) -> CloudError {
    CloudError {
        class: Class::Credentials,
        code: "InvalidCredential".into(),
        message: format!("{part}: {why}"),
        retry_after: None,
    }
}

/// An error of ours: a request that HTTP has no room for.
pub(crate) fn unmade(error: &http::Error) -> CloudError {
    CloudError {
        class: Class::Invalid,
        code: "request".into(),
        message: error.to_string(),
        retry_after: None,
    }
}

/// An answer that is not what it should be.
pub(crate) fn unreadable(why: &str) -> CloudError {
    CloudError {
        class: Class::Unavailable,
        code: "answer".into(),
        message: format!("the answer cannot be read: {why}"),
        retry_after: None,
    }
}
