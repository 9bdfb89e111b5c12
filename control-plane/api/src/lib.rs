//! A generic API server that follows the Kubernetes API conventions, driven by a registry of kinds.
//!
//! A kind is data ([`kind::Kind`]): names, scope, columns, subresources, and a [`kind::Strategy`] for its own behaviour.
//! The server knows no kind by name, so it serves both the control plane and simulated member clusters.
//!
//! - [`server`]: the server and its endpoints
//! - [`kind`]: kinds and their registry
//! - [`object`]: objects as JSON values: metadata, encoding, validation
//! - [`request`]: parsing of paths, queries and bodies
//! - [`render`]: encoding of responses
//! - [`status`]: the conversion of errors to a `Status`
//! - [`auth`]: authentication, authorization and admission
//! - [`admission_policy`]: the enforcement of ValidatingAdmissionPolicies
//! - [`audit`]: the audit log
//! - [`schema`]: the merge schemas of kinds
//! - [`crd`]: CustomResourceDefinitions, with structural schemas and CEL validation rules
//! - [`openapi`]: the OpenAPI documents
//! - [`patch`]: JSON patch, merge patch, strategic merge and server-side apply, as pure functions
//! - [`protobuf`]: the envelope of protobuf bodies
//! - [`loopback`]: the client for in-process controllers
//! - [`failed_writes`]: its writes that keep failing
//! - [`lifecycle`]: the garbage collector and the namespace controller

#![warn(unreachable_pub)]

pub mod admission_policy;
pub mod audit;
pub mod auth;
pub mod authorship;
mod builtin;
mod by_name;
pub mod clock;
pub mod controller_write;
pub mod crd;
pub mod failed_writes;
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

pub use object::{attributes::attributes_of, encode::encode};
pub use server::{
    Limits, NonResourceHandler, PriorityClassifier, PriorityLevel, ReadinessCheck, RoleFn, Server,
    ServerBuilder, VersionInfo,
};
pub use structural::cel::{standalone::Expression, types::RESERVED as CEL_RESERVED_WORDS};

/// The approximate size in bytes of the chunks of list and watch responses. A chunk fits in one HTTP/2 frame and one TLS record,
/// and is too small for allocators to request it directly from the operating system.
pub const CHUNK_SIZE: usize = 14_000;
