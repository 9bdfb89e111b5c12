//! Staged rollouts in simulated time.

mod approvals;
mod cases;
mod dependencies;
mod failover;
mod holds;
mod neighbours;
mod schedules;
mod world;
