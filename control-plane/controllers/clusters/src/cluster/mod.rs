//! The cluster lifecycle: each Cluster's execution namespace (which holds its Works), taints, finalizer and deletion.
//!
//! - [`plan`] computes the actions for one cluster, without I/O.
//! - [`controller`] gathers its state, and `actions` applies them.
//! - [`taints`] evaluates ClusterTaintPolicies, without I/O.
//! - [`system_namespaces`] creates the namespaces that the control plane needs.

mod actions;
pub mod controller;
pub mod departure;
mod narrowing;
pub mod plan;
pub mod system_namespaces;
pub mod taints;
