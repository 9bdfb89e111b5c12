//! The protocol of Evenkeel: what the control plane and the agents say to each other, as plain types and rules.
//!
//! Nothing here does I/O, waits or reads a clock.
//!
//! Kinds: [`cluster`], [`hosted`], [`work`], [`binding`], [`policy`] with [`placement`], [`overrides`],
//! [`topology`], [`explanation`].
//! Words: [`names`] of derived objects, [`well_known`] (labels, annotations, conditions), [`identity`] of agents.
//! Input: [`decode`] finds wrong types and unknown fields.
//! Liveness: [`health`] of an API server, as whoever probes it judges.
//! Rules: [`validate`], [`condition`], [`taint`], [`quantity`], [`selector`], [`validate::names`] of names, and [`field`] for what is wrong with an object.
#![deny(missing_docs)]

pub mod backoff;
pub mod binding;
pub mod cluster;
pub mod condition;
pub mod decode;
pub mod explanation;
#[expect(
    missing_docs,
    reason = "variants are named after the API's own reasons"
)]
pub mod field;
pub mod health;
pub mod hosted;
pub mod identity;
pub mod job;
pub mod json;
pub mod names;
pub mod openapi;
pub mod overrides;
pub mod placement;
pub mod policy;
pub mod quantity;
pub mod rebalancer;
pub mod selector;
pub mod taint;
pub mod topology;
pub mod validate;
pub mod well_known;
mod wire;
pub mod work;
