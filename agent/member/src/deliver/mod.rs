//! Works: what the control plane placed here, brought to the member, kept as it should be, and reported back.
//!
//! Pure: [`manifest`] (keys, marks, order), [`claim`] (whose an object is), [`conflict`] (whose its fields are),
//! [`retention`] (what the member decides of it), [`projection`] (whether it drifted), [`tombstone`] (whether it may go),
//! [`reflect`] and [`health`] (what is reported), [`verdict`] (the Work's status), [`entries`] (all Works in memory).
//! Shells: [`reconcile`] (one Work), [`engine`] (all of them), [`member`] (paths and calls).

mod claim;
mod conflict;
mod discretion;
mod engine;
mod entries;
mod health;
mod manifest;
mod member;
#[cfg(test)]
mod passes;
mod projection;
mod reconcile;
mod reflect;
mod retention;
mod tombstone;
#[cfg(test)]
mod vectors;
mod verdict;

pub use engine::{Engine, works_of};
