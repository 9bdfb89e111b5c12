//! Kubernetes' own kinds are typed objects in the reference server, and much of what a client sees comes of that: values
//! of another type do not decode, unknown fields are dropped, what is zero is left out unless its field is always
//! written, and quantities and times have one form. This does the same to JSON by the table of messages.
//!
//! - `read`: what decoding makes of a value
//! - `complete`: what encoding adds to it
//! - `mismatch`: what does not decode, in the words of the decoder
//! - `moment`: times
//! - `order`: JSON in the order of the fields

pub(crate) mod complete;
pub(crate) mod mismatch;
mod order;
pub(crate) mod read;
#[cfg(test)]
mod tests;
mod time;

pub(crate) use self::{
    complete::complete,
    mismatch::Mismatch,
    order::{in_order, patched},
    read::read,
};
