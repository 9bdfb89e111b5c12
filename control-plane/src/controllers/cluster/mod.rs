//! What comes and goes with a cluster: its namespace for Works, its taints, its finalizer; and its end.
//!
//! - [`plan`]: what has to be done for one cluster (pure)
//! - [`controller`]: does it
//! - [`taints`]: taints that policies ask for by conditions (pure)
//! - [`system_namespaces`]: the namespaces that everything else counts on

pub mod controller;
pub mod plan;
pub mod system_namespaces;
pub mod taints;
