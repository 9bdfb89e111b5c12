//! What Evenkeel is tried with: simulated member clusters and fleets, and a harness that runs the two programs.
//!
//! - [`member`]: simulated member clusters
//! - [`harness`]: starts control planes, agents, members and kubectl for end-to-end tests, and cleans up
//! - [`fleet`]: thousands of agents' wire behaviour from one process, and other load
//! - [`targets`]: how a load run ends
//! - [`history`]: whether what concurrent clients saw of one object can be explained by an order
//! - [`fuzz`]: what must hold of every parser that faces the network
//! - [`cloud`]: a cloud that hosted clusters can live in, for tests and the demo
//! - [`real`]: real clusters, and what they lack for tests
//! - [`wire`], [`watch`]: a light client, and its watches
//! - [`ca`], [`kubeconfig`]: certificates and files for both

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
