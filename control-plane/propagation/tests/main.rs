//! The tests of the planner, in one binary.

mod override_vectors;
mod plan;
mod taints;
