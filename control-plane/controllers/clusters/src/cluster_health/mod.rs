//! Cluster health monitoring, the counterpart of Kubernetes' node lifecycle controller. See docs/concepts/cluster-health.md.
//!
//! An agent renews its Lease and posts its status. The monitor records these heartbeats and sets the Ready condition to Unknown
//! when they stop for too long. Only the monitor writes Unknown, and only the agent's next status clears it.
//!
//! - [`heartbeats`] detects heartbeats among the API server's requests.
//! - [`relay`] forwards them from the other replicas to the leader.
//! - [`isolation`] rejects them on a replica that is cut off from etcd.
//! - [`tracker`] keeps each cluster's heartbeat age, and [`checkpoint`] persists the last heartbeat times.
//! - [`evaluate`] decides when a cluster is Unknown, and `pending` queues the resulting writes.
//! - [`conditions`] builds the conditions, taints and events.
//! - [`monitor`] runs the loop and updates the [`metrics`].
//!
//! Push-mode clusters have no agent, and [`super::push`] probes them instead.

pub mod checkpoint;
pub mod conditions;
pub mod evaluate;
pub mod heartbeat_column;
pub mod heartbeats;
pub mod isolation;
pub mod metrics;
pub mod monitor;
mod pending;
pub mod per_cluster_metrics;
pub mod relay;
#[cfg(test)]
mod simulation;
pub(crate) mod tracker;
