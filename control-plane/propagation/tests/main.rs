//! The tests of the planner, in one binary.

mod interpreter_vectors;
mod override_vectors;
mod plan;
