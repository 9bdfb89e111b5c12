//! End-to-end test harness: runs control planes, agents, member clusters and kubectl. All files are in temporary folders,
//! every wait has a deadline, and every process stops when its handle is dropped. A failing test prints the tail of each
//! process's log.
//!
//! [`target::Target::real`] returns a real Kubernetes member. If `EVENKEEL_TEST_KUBECONFIG` names a kubeconfig, its cluster
//! replaces the simulated member of [`target::Target::start`] and the control plane of [`server::Server::start`].

pub mod agent;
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
pub mod pod;
pub mod process;
pub mod rbac;
pub mod server;
pub mod skip;
pub mod target;
pub mod transcript;
pub mod wait;

use std::path::{Path, PathBuf};

pub use agent::Agent;
pub use control_plane::{ControlPlane, Timings};
pub use ensemble::{Ensemble, Fault};
pub use faketime::FakeTime;
pub use invariants::{InvariantChecker, Limits};
pub use kubectl::Kubectl;
pub use link::Link;
pub use machine::Machine;
pub use pod::ServiceAccount;
pub use server::{Case, On, Server};
pub use target::Target;
pub use wait::{eventually, throughout};

/// A temporary folder that is removed on drop.
pub struct Folder(tempfile::TempDir);

impl Folder {
    /// Creates the folder. Panics if that fails.
    pub fn new() -> Self {
        Self(
            tempfile::Builder::new()
                .prefix("evenkeel-")
                .tempdir()
                .unwrap_or_else(|error| panic!("failed to create a temporary folder: {error}")),
        )
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Writes a file in the folder, and returns its path.
    pub fn write(&self, name: &str, content: &str) -> PathBuf {
        let path = self.path().join(name);
        std::fs::write(&path, content)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        path
    }
}

impl Default for Folder {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns a free loopback port below the ephemeral range. The kernel therefore never assigns it to another socket before
/// the program binds it, or while the program restarts.
pub fn free_port() -> u16 {
    (0..100)
        .map(|_| rand::random_range(20_000..30_000))
        .find(|port| std::net::TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .expect("a free port among a hundred")
}
