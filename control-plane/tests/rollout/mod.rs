//! Staged rollouts in simulated time.

mod cases;
mod schedules;
mod world;
