//! The decisions of FederatedHPA and CronFederatedHPA. The crate does no I/O and reads no clock.
//!
//! - [`metric`]: one view of the five types of metric
//! - [`workload`]: what the clusters have reported, and which of that is believed
//! - `proposal`: the replicas that one metric asks for
//! - `behavior`: the stabilization windows and the limits on the rate of change
//! - [`decision`]: the next status of a FederatedHPA
//! - [`schedule`], [`cron`]: the times and the executions of a CronFederatedHPA

#![warn(unreachable_pub)]

mod behavior;
mod clauses;
pub mod cron;
pub mod decision;
pub mod metric;
mod proposal;
pub mod schedule;
#[cfg(test)]
mod tests;
pub mod workload;
