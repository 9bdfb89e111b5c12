//! HTTP and TLS transport to the control plane and the member: one connection to each, and errors that name the failed server.
//!
//! The callers build the API requests and interpret the responses.

mod cancellable_body;
mod channel;
mod connector;
mod endpoints;
mod lanes;
mod member;
mod stream;
mod trust;

pub(crate) use channel::{Channel, Credentials};
pub(crate) use connector::Connector;
pub use endpoints::{EndpointSelector, FailoverReason, Servers};
pub(crate) use member::{MemberAccess, MemberClients, MemberError, connect as connect_member};
pub(crate) use trust::{TrustError, client_config};
pub(crate) use trust::{matches_pin, unverified};
