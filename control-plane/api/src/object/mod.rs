//! Objects as JSON values: their metadata, their encoding for the store, and their checks. Pure.
//!
//! - [`meta`]: reading and writing `metadata`
//! - [`encode`]: the bytes that the store keeps
//! - [`parse`]: from text to a value
//! - [`bounds`]: how large and how deep it may be
//! - [`names`]: which names are allowed
//! - [`validate`](mod@validate): what is checked of every object, whatever its kind
//! - [`typed`]: the types of the metadata fields, as a decoder sees them

pub mod bounds;
pub mod encode;
pub mod meta;
pub mod names;
pub mod parse;
pub mod typed;
pub mod validate;
