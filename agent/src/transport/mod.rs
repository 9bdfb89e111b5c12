//! HTTP and TLS transport to the control plane and the member: one connection to each, and errors that name the failed server.
//!
//! The callers build the API requests and interpret the responses.

mod cancellable_body;
mod channel;
mod connector;
mod endpoints;
mod http_proxy;
mod member;
mod stream;
mod trust;

pub use channel::{Channel, Credentials};
pub use connector::Connector;
pub use endpoints::{EndpointSelector, FailoverReason, Servers};
pub use http_proxy::HttpProxy;
pub use member::{MemberAccess, MemberClients, MemberError, connect as connect_member};
pub use trust::{TrustError, client_config, matches_pin, unverified};
