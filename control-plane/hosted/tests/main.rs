//! The integration tests of this crate, in one binary: linking is most of what a test binary costs.

mod model;
mod plan;
mod reconcile;
mod table;
