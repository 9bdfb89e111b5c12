//! Replica division: how many replicas each selected cluster gets.
//!
//! - [`webster`]: proportional allocation by Webster's method
//! - [`assign`]: the replica scheduling strategies, and overflow tiers
//! - [`check`](mod@check): the invariants of a division
//! - [`completions`]: the division of a Job's completions

pub mod assign;
pub mod check;
pub mod completions;
pub mod webster;
