//! Kubernetes' own kinds are typed objects in the reference server, and much of what a client sees comes of that: values
//! of another type do not decode, unknown fields are dropped, what is zero is left out unless its field is always
//! written, and quantities and times have one form. This does the same to JSON by the table of messages.

pub(crate) mod complete;
pub(crate) mod mismatch;
pub(crate) mod read;
#[cfg(test)]
mod tests;
mod time;

pub(crate) use self::{complete::complete, mismatch::Mismatch, read::read};
