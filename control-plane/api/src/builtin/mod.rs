//! Typed decoding of built-in kinds. kube-apiserver decodes them into Go structs, and clients see the effects: values of the
//! wrong type are rejected, unknown fields are dropped, zero values are omitted unless the field is always serialized, and
//! quantities and times are canonicalized. This module does the same to JSON, driven by the protobuf message table.

pub(crate) mod complete;
pub(crate) mod mismatch;
pub(crate) mod read;
#[cfg(test)]
mod tests;
mod time;

pub(crate) use self::{complete::complete, mismatch::TypeMismatch, read::read};
