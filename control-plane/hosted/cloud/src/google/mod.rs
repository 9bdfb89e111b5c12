//! What Google's services have in common: tokens, errors, requests.

mod client;
pub mod credential;
mod error;
mod external;
pub mod source;

pub use client::Google;

pub use self::{credential::Credential, source::Source};
