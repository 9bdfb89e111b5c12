//! Failover and placement over a simulated fleet: what happened to users of other systems, and thousands of schedules.

mod fields;
mod overriders;
mod placing;
mod regressions;
mod schedules;
mod spread;
mod world;
