//! Runs the two programs, members and kubectl for end-to-end tests. Everything lives in one temporary folder, every
//! wait has a deadline, and whatever was started ends when its handle is dropped. When a test fails, the ends of the
//! programs' logs are shown.
//!
//! [`target::Target::real`] is a real Kubernetes member. `EVENKEEL_TEST_KUBECONFIG` names the kubeconfig of another cluster,
//! which [`target::Target::start`] then hands out in place of a simulated member, and [`server::Server::start`] in place of a control plane.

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
pub use faketime::Dial;
pub use invariants::{Limits, Witness};
pub use kubectl::Kubectl;
pub use link::Link;
pub use machine::Machine;
pub use pod::ServiceAccount;
pub use server::{Case, On, Server};
pub use target::Target;
pub use wait::{eventually, throughout};

/// The folder of one test.
pub struct Folder(tempfile::TempDir);

impl Folder {
    /// Panics when the machine has no room for it.
    pub fn new() -> Self {
        Self(
            tempfile::Builder::new()
                .prefix("evenkeel-")
                .tempdir()
                .unwrap_or_else(|error| panic!("no temporary folder: {error}")),
        )
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Writes a file that only this user may read, and says where it is.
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

/// A port of the loopback interface that nobody listens on, from below the range that the system gives to listeners and
/// connections by itself: none of those takes it before it is used, or while a program that is started again is away.
pub fn free_port() -> u16 {
    (0..100)
        .map(|_| rand::random_range(20_000..30_000))
        .find(|port| std::net::TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .expect("a free port among a hundred")
}
