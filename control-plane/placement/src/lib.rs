//! The multi-cluster scheduler: decides which clusters run a workload, and how many replicas each.
//!
//! The crate is pure: no async, no I/O and no clock. Each stage is a function of plain data that reports its reasons.
//!
//! - [`selector`]: label selectors
//! - [`claim`]: which policy claims a resource template
//! - [`fleet`]: the scheduler's view of a cluster
//! - [`topology`]: a cluster's nodes, grouped into cells of similar nodes
//! - [`affinity`]: cluster affinity
//! - [`candidates`]: the filter stage, which finds the eligible clusters
//! - [`capacity`]: how many more replicas fit in a cluster
//! - [`reservations`]: capacity reserved for other workloads, and workload affinity groups
//! - [`unsupported`]: admission errors and warnings for policy fields that would have no effect
//! - [`decision`]: the entry point, which combines the stages
//! - [`cluster_spread`]: Karmada's `spreadConstraints`
//! - [`division`]: replica division among the selected clusters
//! - [`topology_spread`]: Kubernetes' topology spread constraints, over nodes or cells

#![warn(unreachable_pub)]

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
