//! Code shared by all Google services: credentials, errors and the API client.

mod client;
pub mod credential;
mod error;
mod external;
pub mod source;

pub use client::Google;

pub use self::{credential::Credential, source::Source};
