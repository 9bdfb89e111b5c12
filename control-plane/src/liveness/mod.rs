//! Which clusters are alive: the control plane's half of it.
//!
//! An agent renews its lease and posts its status; the monitor here notes when it was heard, and says Unknown of a
//! cluster that was silent for too long. Only the monitor says Unknown, and only the agent's next status clears it.
//!
//! - [`verdict`]: when a cluster is Unknown (pure)
//! - [`ledger`]: who was heard when (pure)
//! - `docket`: verdicts that wait to be written (pure)
//! - [`hearing`]: notes what the API server serves to agents
//! - [`isolation`]: a replica that etcd does not answer
//! - [`monitor`]: the loop
//! - [`relay`]: whom other replicas hear
//! - [`checkpoint`]: the times last heard, across restarts
//! - [`metrics`]: the fleet in numbers
//! - [`push`]: clusters without an agent, that the control plane asks itself
//! - [`change`]: what a verdict and a change of readiness write: conditions, taints, events (pure)

pub mod change;
pub mod checkpoint;
mod docket;
pub mod hearing;
pub mod isolation;
pub mod ledger;
pub mod metrics;
pub mod monitor;
pub mod push;
pub mod relay;
#[cfg(test)]
mod simulation;
pub mod verdict;
