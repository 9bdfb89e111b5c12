//! Staged rollouts in simulated time.

mod approvals;
mod cases;
mod schedules;
mod world;
