//! The API types, validation and helpers that Evenkeel's control plane and agent share.
//!
//! This crate does no I/O, never blocks and never reads a clock.
//!
//! - API types: [`cluster`], [`hosted`], [`work`], [`binding`], [`policy`], [`placement`], [`overrides`], [`topology`],
//!   [`explanation`], [`restriction`], [`quota`], [`customization`] and [`rebalancer`], with their schemas in [`openapi`].
//! - Names: [`names`] of derived objects, [`well_known`] labels, annotations and conditions, and the [`identity`] of agents.
//! - Decoding and validation: [`json`], [`decode`], [`validate`] and [`field`] errors.
//! - Helpers: [`condition`], [`taint`], [`quantity`], [`selector`], [`job`], [`backoff`] and API server [`health`].
#![deny(missing_docs)]

#[doc(hidden)]
pub mod autoscaling;
pub mod backoff;
pub mod binding;
#[doc(hidden)]
pub mod capacity;
pub mod cluster;
pub mod coalesce;
mod compat;
pub mod condition;
pub mod customization;
pub mod decode;
#[doc(hidden)]
pub mod delivery;
pub mod explanation;
#[expect(
    missing_docs,
    reason = "variants are named after the API's own reasons"
)]
pub mod field;
#[doc(hidden)]
pub mod gates;
pub mod health;
#[doc(hidden)]
pub mod holdings;
pub mod hosted;
pub mod identity;
pub mod job;
pub mod json;
#[doc(hidden)]
pub mod moves;
pub mod names;
pub mod openapi;
pub mod overrides;
#[doc(hidden)]
pub mod pause;
pub mod placement;
pub mod policy;
pub mod proxy;
pub mod quantity;
pub mod quota;
pub mod rebalancer;
#[doc(hidden)]
pub mod requests;
pub mod restriction;
pub mod rollout;
pub mod selector;
pub mod simulation;
#[doc(hidden)]
pub mod state;
#[doc(hidden)]
pub mod substitution;
pub mod taint;
#[doc(hidden)]
pub mod time_zone;
pub mod topology;
#[doc(hidden)]
pub mod traffic;
#[doc(hidden)]
pub mod upgrade;
pub mod validate;
pub mod well_known;
#[doc(hidden)]
pub mod windows;
mod wire;
pub mod work;

pub use crate::compat::root::*;
