//! The integration tests of this crate, in one binary: linking is most of what a test binary costs.

mod allocator;
mod enrol;
mod failover;
mod hosted;
mod interpreter_vectors;
mod open_files;
mod override_vectors;
mod propagation;
mod retain_vectors;
