//! Which clusters are alive: the control plane's half of it.
//!
//! An agent renews its lease and posts its status; the monitor here notes when it was heard, and says Unknown of a
//! cluster that was silent for too long. Only the monitor says Unknown, and only the agent's next status clears it.
//!
//! - [`evaluate`]: when a cluster is Unknown (pure)
//! - [`tracker`]: who was heard when (pure)
//! - `docket`: verdicts that wait to be written (pure)
//! - [`heartbeats`]: notes what the API server serves to agents
//! - [`isolation`]: a replica that etcd does not answer
//! - [`monitor`]: the loop
//! - [`relay`]: whom other replicas hear
//! - [`checkpoint`]: the times last heard, across restarts
//! - [`metrics`]: the fleet in numbers
//! - [`super::push`]: clusters without an agent, that the control plane asks itself
//! - [`conditions`]: what a verdict and a change of readiness write: conditions, taints, events (pure)

pub mod checkpoint;
pub mod conditions;
pub mod evaluate;
pub mod heartbeats;
pub mod isolation;
pub mod metrics;
pub mod monitor;
mod pending;
pub mod relay;
#[cfg(test)]
mod simulation;
pub mod tracker;
