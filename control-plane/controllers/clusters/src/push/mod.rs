//! Push mode: for clusters without an agent, the control plane probes the API server and applies the Works itself.
//!
//! - [`connection`] builds the client for a cluster.
//! - [`prober`] probes it with the same thresholds as an agent and writes its status.
//! - `member` runs the rest of the agent's code for it.

pub mod connection;
mod identity;
mod member;
pub mod prober;

#[cfg(test)]
mod tests;
