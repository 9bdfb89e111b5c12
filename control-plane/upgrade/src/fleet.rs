//! What the planner reads about clusters, workloads and checks.

use std::sync::Arc;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::upgrade::{Block, FleetUpgrade, NodeReport, SELECTION_ANNOTATION, Selection};
use evenkeel_stages::clock::Health;
use jiff::Timestamp;

use crate::hosted::Hosted;

/// One Cluster.
#[derive(Clone, Debug, Default)]
pub struct Member {
    pub view: Arc<ClusterView>,
    /// The version that its agent reports.
    pub version: String,
    /// What its agent reports about its nodes, unless the agent is too old for that.
    pub nodes: Option<NodeReport>,
    pub unready_nodes: u64,
    /// Whether it has been Ready for so long that its reports describe the present.
    pub is_trusted: bool,
    /// See [`evenkeel_stages::checks::Evidence::silence`].
    pub silence: Option<i64>,
    /// Whether it has the drain taint, and all workloads that can leave have left.
    pub is_drained: bool,
    /// Whether it has taints from an upgrade.
    pub has_upgrade_taints: bool,
    pub hosted: Option<Arc<Hosted>>,
}

impl Member {
    /// Returns the version that its control plane runs.
    pub fn running(&self) -> &str {
        (self.hosted.as_ref()).map_or(&self.version, |hosted| &hosted.control_plane.running)
    }
}

/// A workload with regard to one cluster.
#[derive(Clone, Debug)]
pub struct Workload {
    /// The binding, as `NAMESPACE/NAME`.
    pub key: String,
    /// The template, as messages name it.
    pub title: String,
    /// The Ready clusters that have a copy.
    pub clusters: Vec<String>,
    /// Whether it is to run, and no Ready cluster has a copy.
    pub is_down: bool,
    pub health: Health,
    /// What its binding says about its move, if it has one.
    pub moving: Option<String>,
}

/// The result of the checks that need a cloud, an agent or the scheduler.
#[derive(Clone, Debug)]
pub struct Check {
    pub request: CheckRequest,
    pub at: Timestamp,
    pub blocks: Vec<Block>,
    /// The version to which the cloud takes a cluster that is out of support, if that skips any.
    pub lowest_supported: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckRequest {
    /// Whether the agent reads its gauge again.
    pub is_thorough: bool,
    /// The cluster's version and its next step.
    pub position: (String, String),
    /// The other clusters that were being upgraded, and whether the upgrade evacuated. The checks depend on both.
    pub context: (Vec<String>, bool),
}

/// The fleet as one upgrade sees it.
pub trait Fleet {
    /// Returns a Cluster, unless it is gone or being deleted.
    fn member(&self, cluster: &str) -> Option<Member>;

    /// Returns the workloads that have a copy in a cluster.
    fn workloads(&self, cluster: &str) -> Vec<Workload>;

    /// Returns a workload that has or had a copy in a cluster, unless it is deleted.
    fn workload(&self, key: &str, cluster: &str) -> Option<Workload>;

    fn check(&self, cluster: &str) -> Option<Check>;
}

/// Returns the clusters that an upgrade selected at its creation.
pub fn selection(upgrade: &FleetUpgrade) -> Selection {
    let text =
        (upgrade.metadata.annotations.as_ref()).and_then(|all| all.get(SELECTION_ANNOTATION));
    text.and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}
