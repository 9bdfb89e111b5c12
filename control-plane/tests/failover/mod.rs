//! Tests failover and placement on a simulated fleet, with regressions from Karmada's issues and seeded fault schedules.

mod fields;
mod last_resort;
mod moves;
mod overriders;
mod placing;
mod regressions;
mod schedules;
mod spread;
mod world;
