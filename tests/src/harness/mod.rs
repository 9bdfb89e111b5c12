//! End-to-end test harness: runs control planes, agents, member clusters and kubectl. All files are in temporary folders,
//! every wait has a deadline, and every process stops when its handle is dropped. A failing test prints the tail of each
//! process's log.
//!
//! [`target::Target::real`] returns a real Kubernetes member. If `EVENKEEL_TEST_KUBECONFIG` names a kubeconfig, its cluster
//! replaces the simulated member of [`target::Target::start`] and the control plane of [`server::Server::start`].

pub mod agent;
pub mod api;
pub mod apply;
pub mod bind;
pub mod control_plane;
pub mod disk;
pub mod ensemble;
pub mod etcd;
pub mod faketime;
pub mod fencing;
pub mod invariants;
pub mod kubectl;
pub mod link;
pub mod machine;
pub mod manifests;
pub mod server;
pub mod target;
pub mod thin_link;
pub mod transcript;

pub use agent::Agent;
pub use control_plane::{ControlPlane, Timings};
pub use ensemble::{Ensemble, Fault};
pub use evenkeel_simulate::{
    pod, process, programs, rbac,
    scratch::{Folder, free_port},
    wait,
};
pub use faketime::FakeTime;
pub use invariants::{InvariantChecker, Limits};
pub use kubectl::Kubectl;
pub use link::Link;
pub use machine::Machine;
pub use pod::ServiceAccount;
pub use server::{Case, On, Server};
pub use target::Target;
pub use thin_link::{Shape, ThinLink};
pub use wait::{eventually, throughout};
