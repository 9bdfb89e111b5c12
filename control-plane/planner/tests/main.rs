//! The tests of the planner, in one binary.

mod plan;
