//! The integration tests of this crate, in one binary: linking is most of what a test binary costs.

mod failover;
mod hosted;
mod open_files;
#[path = "../planner/tests/plan/entry.rs"]
mod planner;
mod registration;
mod retain_vectors;
mod rollout;
