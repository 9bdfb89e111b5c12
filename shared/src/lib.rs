//! The API types, validation and helpers that Evenkeel's control plane and agent share.
//!
//! This crate does no I/O, never blocks and never reads a clock.
//!
//! - API types: [`cluster`], [`hosted`], [`work`], [`binding`], [`policy`], [`placement`], [`overrides`], [`topology`],
//!   [`explanation`], [`restriction`], [`quota`], [`customization`] and [`rebalancer`], with their schemas in [`openapi`].
//! - Names: [`names`] of derived objects, [`well_known`] labels, annotations and conditions, and the [`identity`] of agents.
//! - Decoding and validation: [`json`], [`decode`], [`validate`] and [`field`] errors.
//! - Helpers: [`condition`], [`taint`], [`quantity`], [`selector`], [`job`], [`backoff`] and API server [`health`].

#![warn(unreachable_pub)]

pub mod agent_upgrade;
pub mod autoscaling;
pub mod backlog;
pub mod backoff;
pub mod binding;
pub mod capacity;
pub mod cluster;
pub mod coalesce;
pub mod condition;
pub mod confirmed;
pub mod costly;
pub mod customization;
pub mod decode;
pub mod delivery;
pub mod explanation;
pub mod field;
pub mod gates;
pub mod health;
pub mod holdings;
pub mod hosted;
pub mod identity;
pub mod job;
pub mod json;
pub mod key;
pub mod moves;
pub mod names;
pub mod openapi;
pub mod outline;
pub mod overrides;
pub mod pause;
pub mod placement;
pub mod policy;
pub mod proxy;
pub mod quantity;
pub mod quota;
pub mod rebalancer;
pub mod record;
pub mod requests;
pub mod restriction;
pub mod rollout;
pub mod selector;
pub mod simulation;
pub mod state;
pub mod substitution;
pub mod taint;
pub mod time_zone;
pub mod timings;
pub mod topology;
pub mod traffic;
pub mod upgrade;
pub mod validate;
pub mod verdict;
pub mod well_known;
pub mod windows;
mod wire;
pub mod witness;
pub mod work;
