//! The stages of a RolloutStrategy, which workloads' rollouts and FleetUpgrades both pass. The crate does no I/O.
//!
//! - [`strategy`]: the decoded strategy
//! - [`windows`]: when a stage may start a change
//! - [`sequence`]: opens and passes the stages in order
//! - [`clock`]: the soak and the progress deadline of one cluster
//! - [`checks`]: judges a soaking cluster by metrics, and [`query`] fills in the variables of their PromQL

#![warn(unreachable_pub)]

pub mod checks;
pub mod clock;
pub mod query;
pub mod sequence;
pub mod strategy;
pub mod windows;
