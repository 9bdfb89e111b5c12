//! Staged rollouts in simulated time.

mod approvals;
mod cases;
mod neighbours;
mod schedules;
mod world;
