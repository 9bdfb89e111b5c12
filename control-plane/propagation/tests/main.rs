//! The tests of the planner, in one binary.

mod documents;
mod override_vectors;
mod plan;
