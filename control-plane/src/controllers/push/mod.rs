//! Clusters in push mode have no agent: the control plane asks their API servers itself how they are, and brings their Works to them.
//!
//! - [`connection`]: where and as whom a cluster is asked
//! - [`prober`]: asks, judges as an agent does, and writes what came of it
//! - [`member`]: does there what an agent would do

pub mod connection;
mod member;
pub mod prober;

#[cfg(test)]
mod tests;
