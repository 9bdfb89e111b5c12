//! Pure functions on objects as JSON values: metadata access, encoding and validation.
//!
//! - [`meta`]: reading and writing `metadata`
//! - [`encode`]: the stored JSON encoding
//! - [`limits`]: size and depth limits
//! - [`names`]: name validation and `generateName`
//! - [`validate`](mod@validate): the ObjectMeta validation that applies to every kind
//! - [`typed`]: type checks of the metadata fields

pub(crate) mod attributes;
pub mod encode;
pub mod limits;
pub mod meta;
pub mod names;
pub mod typed;
pub mod validate;
