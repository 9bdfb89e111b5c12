//! Works: what the control plane placed here, brought to the member, kept as it should be, and reported back.
//!
//! [`engine`] watches all Works ([`entries`]) and their objects, and runs [`reconcile`] for one Work at a time. A reconcile
//! calls [`apply`] for each manifest, [`removal`] for what the Work no longer names, and writes the status ([`status`]).
//!
//! | question | module |
//! |---|---|
//! | Which keys, marks and order do manifests have? | [`manifest`] |
//! | Who owns an object, and who owns its fields? | [`ownership`], [`conflict`], [`managed_fields`] |
//! | Which fields does the member decide? | [`retention`], [`autoscaler`] |
//! | What if server-side apply cannot express a manifest? | [`duplicate_keys`] |
//! | May a Job be created again? | [`job`] |
//! | Has an object drifted? | [`projection`] |
//! | What is reported? | [`reflect`], [`health`], [`diagnosis`], [`redact`] |

mod apply;
mod autoscaler;
mod conflict;
mod diagnosis;
mod duplicate_keys;
mod engine;
mod entries;
mod health;
mod job;
mod managed_fields;
mod manifest;
mod member;
mod ownership;
mod projection;
mod reconcile;
mod redact;
mod reflect;
mod removal;
mod retention;
mod status;
#[cfg(test)]
mod tests;
mod tombstone;
#[cfg(test)]
mod vectors;

pub use engine::{Engine, works_of};
