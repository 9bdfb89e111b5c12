//! Decides where the requests for a GlobalEndpoint go, without I/O. docs/reference/globalendpoint.md has the rules.
//!
//! - [`address`]: the valid addresses among those of a member
//! - [`site`]: what a cluster's agent has reported
//! - [`zone`]: the zone of a name, and the addresses that it can have
//! - [`input`]: what the planner reads
//! - `candidate`: whether one cluster can take requests
//! - `choice`: which clusters are to be in the records
//! - [`plan`]: the next status, and what moves may do
//! - [`records`]: the records of a status
//! - [`evidence`]: whether the name servers have them
//! - [`forecast`]: the shares after a simulated change
//! - [`report`]: the sentences
//! - [`validate`]: the rules of both kinds

#![warn(unreachable_pub)]

pub mod address;
mod candidate;
mod choice;
pub mod evidence;
pub mod forecast;
pub mod input;
pub mod plan;
pub mod records;
pub mod report;
pub mod site;
#[cfg(test)]
mod tests;
pub mod validate;
pub mod zone;
