//! What an agent has yet to download from the control plane.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

/// On a Cluster, while its agent is behind: the [`Backlog`], as JSON.
pub const ANNOTATION: &str = "agent.evenkeel.io/backlog";

/// The Works whose latest version has not reached the agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backlog {
    pub works: usize,
    /// Their size before compression.
    pub bytes: u64,
    pub since: Option<Time>,
}

impl std::fmt::Display for Backlog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let size = if self.bytes < 1_000_000 {
            format!("{} kB", self.bytes.div_ceil(1000))
        } else {
            format!("{:.1} MB", self.bytes as f64 / 1e6)
        };
        write!(f, "{size} in {} Work(s)", self.works)
    }
}
