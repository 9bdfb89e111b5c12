//! What AWS' services have in common: end points, signatures, errors, credentials.

mod client;
pub mod credential;
mod endpoint;
mod error;
mod sign;
pub mod template;
mod xml;

pub use client::{Aws, Shared, encode};

pub use self::{
    credential::Credential,
    endpoint::{Endpoints, Service},
    sign::Keys,
};
