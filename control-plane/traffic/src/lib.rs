//! Decides where the requests for a GlobalEndpoint go, without I/O. docs/reference/globalendpoint.md has the rules.
//!
//! - [`manifests`]: what Services, Ingresses and HTTPRoutes say about addresses and backends
//! - [`zone`]: the zone of a name, and the addresses that it can have
//! - [`input`]: what the planner reads
//! - `choice`: which clusters are to be in the records
//! - [`plan`]: the next status, and what moves may do
//! - [`records`]: the records of a status
//! - [`forecast`]: the shares after a simulated change
//! - [`report`]: the sentences
//! - [`validate`]: the rules of both kinds

#![warn(unreachable_pub)]

mod choice;
pub mod forecast;
pub mod input;
pub mod manifests;
pub mod plan;
pub mod records;
pub mod report;
#[cfg(test)]
mod tests;
pub mod validate;
pub mod zone;
