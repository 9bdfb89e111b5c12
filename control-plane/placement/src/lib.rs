//! Which clusters run what, and how many of each.
//!
//! Pure: no async, no I/O, no clock. Each stage is a function of plain data, with its own reasons.
//!
//! - [`selector`]: label selectors
//! - [`claim`]: which policy claims a template
//! - [`fleet`]: what placement knows of a cluster
//! - [`topology`]: what it knows of a cluster's nodes
//! - [`affinity`]: whether a cluster is among those that a placement names
//! - [`candidates`]: which clusters may get a workload, and why the others may not
//! - [`capacity`]: how many replicas a cluster has room for
//! - [`reservations`]: what other workloads hold and no report shows
//! - [`unsupported`]: what a policy may ask for that would do nothing
//! - [`decision`]: which clusters get it
//! - [`cluster_spread`]: how many clusters and groups of clusters, and which
//! - [`division`]: how many replicas each of them gets
//! - [`topology_spread`]: topology spread constraints, over nodes or cells
#![deny(missing_docs)]

pub mod affinity;
pub mod candidates;
pub mod capacity;
pub mod claim;
pub mod cluster_spread;
pub mod decision;
pub mod division;
pub mod fleet;
pub mod reservations;
pub mod selector;
pub mod topology;
pub mod topology_spread;
pub mod unsupported;
