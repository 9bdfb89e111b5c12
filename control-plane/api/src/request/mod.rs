//! Parses the path, query, headers and body of a request. All functions are pure.
//!
//! - [`path`]: the resource or other endpoint that a URL names
//! - [`query`]: query parameters, list options and write options
//! - [`accept`]: content negotiation
//! - [`body`]: objects in JSON, YAML and protobuf
//! - [`token`]: continue tokens of paginated lists
//! - `duplicate_fields`: duplicate and unknown fields in JSON
//! - [`version`]: the priority of API versions

pub mod accept;
pub mod body;
pub(crate) mod duplicate_fields;
pub mod path;
pub mod query;
pub(crate) mod quote;
pub mod token;
