//! What a request says: its path, its query, what it accepts and what it carries. Pure.
//!
//! - [`path`]: which resource, or which other endpoint
//! - [`query`]: parameters and the options they make
//! - [`accept`]: in which form the answer goes out
//! - [`body`]: objects in JSON, YAML and protobuf
//! - [`token`]: where a list goes on
//! - [`duplicate_fields`]: fields that a JSON text has more than once
//! - [`version`]: how versions of APIs compare

pub mod accept;
pub mod body;
pub(crate) mod duplicate_fields;
pub mod path;
pub mod query;
pub mod quote;
pub mod token;
pub mod version;
