//! Test support for Evenkeel: simulated member clusters, agents and clouds, and a harness that runs the two programs.
//!
//! - [`member`]: simulated member clusters
//! - [`harness`]: starts control planes, agents, members and kubectl for end-to-end tests, and cleans up
//! - [`fleet`]: thousands of simulated agents in one process, and load measurements
//! - [`targets`]: performance targets, and the exit code of a load program
//! - [`history`]: a linearizability checker
//! - [`fuzz`]: properties of every parser that handles network input
//! - [`cloud`]: simulated AKS, EKS and GKE APIs, for tests and the demo
//! - [`real`]: real Kubernetes control planes with a fake kubelet
//! - [`wire`], [`watch`]: a minimal HTTP client, and watches over it
//! - [`ca`], [`kubeconfig`]: test certificates and kubeconfig files

pub mod ca;
pub mod clock;
pub mod cloud;
pub mod fleet;
pub mod fuzz;
pub mod harness;
pub mod history;
pub mod kubeconfig;
pub mod member;
pub mod real;
pub mod targets;
pub mod watch;
pub mod wire;
