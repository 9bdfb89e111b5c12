//! A generic API server that behaves as the Kubernetes API conventions say, over a table of kinds.
//!
//! A kind is data ([`kind::Kind`]): names, scope, columns, subresources, and a [`kind::Strategy`] for what differs.
//! The server reads that table and knows no kind by name, so it serves the control plane and simulated members alike.
//!
//! - [`server`]: the server and its endpoints
//! - [`kind`]: the table of kinds
//! - [`object`]: objects as values: metadata, encoding, checks
//! - [`request`]: paths, queries, bodies
//! - [`render`]: how answers look
//! - [`status`]: the one place where errors become a `Status`
//! - [`auth`]: who asks (authentication) and whether they may (authorization)
//! - [`audit`]: the audit log
//! - [`schema`]: the merge schemas of kinds
//! - [`crd`]: kinds that are made while the server runs
//! - [`structural::cel`]: the rules of schemas
//! - [`structural`]: what the schemas of definitions say of values
//! - [`openapi`]: the OpenAPI documents
//! - [`patch`]: JSON patch, merge patch, strategic merge and server-side apply, as pure functions
//! - [`protobuf`]: the envelope of protobuf bodies
//! - [`loopback`]: the client of controllers in the same process
//! - [`lifecycle`]: the controllers that every API server needs

#![deny(missing_docs)]

pub mod audit;
pub mod auth;
mod builtin;
mod by_name;
pub mod clock;
pub mod crd;
mod json_type;
pub mod kind;
pub mod lifecycle;
pub mod loopback;
pub(crate) mod messages;
pub mod object;
pub mod openapi;
mod packed;
pub mod patch;
pub mod protobuf;
pub mod render;
pub mod request;
pub mod schema;
pub mod server;
pub mod status;
mod structural;
mod user;

pub use object::encode::{attributes_of, encode};
pub use server::{Check, Lane, LaneOf, Limits, Role, Route, Server, ServerBuilder, VersionInfo};

/// Lists and watches go out in pieces of about so many bytes. It fits a frame of HTTP/2 and a record of TLS, and stays below the
/// blocks for which allocators ask the system each time.
pub const PIECE: usize = 14_000;
