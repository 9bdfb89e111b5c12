//! Test support for Evenkeel: a harness that runs the two programs against the members and clouds of [`evenkeel_simulate`].
//!
//! - [`harness`]: starts control planes, agents, members and kubectl for end-to-end tests, and cleans up
//! - [`fleet`]: thousands of simulated agents in one process, and load measurements
//! - [`targets`]: performance targets, and the exit code of a load program
//! - [`history`]: a linearizability checker
//! - [`fuzz`]: properties of every parser that handles network input
//! - [`wire`], [`watch`]: a minimal HTTP client, and watches over it

pub mod fleet;
pub mod fuzz;
pub mod harness;
pub mod history;
pub mod targets;
pub mod watch;
pub mod wire;

pub use evenkeel_simulate::{ca, clock, cloud, kubeconfig, member, real};
