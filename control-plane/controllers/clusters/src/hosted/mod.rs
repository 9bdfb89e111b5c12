//! Syncs hosted clusters: scheduling, credentials, rate limits and events. The reconcile logic is in `evenkeel_hosted`,
//! and nothing here is specific to one cloud. See docs/concepts/hosted-clusters.md.
//!
//! - [`stagger`] spreads refreshes evenly over the interval, and [`schedule`] decides when one cluster is due.
//! - [`rate_limit`] limits the reconciles of each cloud account and region.
//! - [`instrumented`] adds timeouts and [`metrics`] to a cloud client.
//! - [`credentials`] reads the Secret that a config names.
//! - [`writer`] writes a reconcile's changes through the API server.
//! - [`state`] keeps each cluster's state between reconciles.
//! - `fleet` and [`workloads`] tell a reconcile about other HostedClusters, and about what runs in its cluster.
//! - [`controller`] combines these, and [`setup`] starts it.
//! - [`cluster_sync`] copies a HostedCluster's state to the Cluster of the same name, and drains that before a deletion.
//! - [`install`] installs the agent.

pub(crate) mod cluster_sync;
pub mod controller;
pub mod credentials;
mod fleet;
pub mod install;
pub(crate) mod instrumented;
pub mod metrics;
pub mod rate_limit;
pub mod schedule;
pub mod setup;
pub(crate) mod stagger;
pub mod state;
pub mod workloads;
pub mod writer;
