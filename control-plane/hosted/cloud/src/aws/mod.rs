//! Code shared by all AWS services: endpoints, request signing, errors and credentials.

mod client;
pub mod credential;
mod endpoint;
mod error;
mod sign;
pub mod template;
mod xml;

pub use client::{Aws, AwsTransport, encode};

pub(crate) use self::sign::AccessKeys;
pub use self::{
    credential::Credential,
    endpoint::{Endpoints, Service},
};
