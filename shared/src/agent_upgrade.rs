//! AgentUpgrade (`rollout.evenkeel.io/v1alpha1`): a new image for the agents of many clusters, in stages.
//!
//! The control plane puts an [`Order`] on a Cluster, and its agent answers with a [`Report`] there.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::{Deserialize, Serialize};

use crate::{
    upgrade::FleetUpgradeStatus,
    wire::{object, wire, words},
};

/// The resource of AgentUpgrades.
pub const PLURAL: &str = "agentupgrades";
/// On a Cluster whose turn has come: the [`Order`], as JSON.
pub const ORDER_ANNOTATION: &str = "rollout.evenkeel.io/agent-upgrade";
/// On a Cluster: its agent's [`Report`], as JSON.
pub const REPORT_ANNOTATION: &str = "agent.evenkeel.io/upgrade";
const MAX_IMAGE_BYTES: usize = 512;

object! {
    /// AgentUpgrade has the agents of the selected clusters take another image, in the stages of a RolloutStrategy. Its status has the
    /// fields of a FleetUpgrade's, with the agent's image as the `version` of a cluster.
    AgentUpgrade, "agentupgrades" in "rollout.evenkeel.io" / "v1alpha1", ClusterResourceScope, AgentUpgradeSpec, FleetUpgradeStatus
}

wire! {
    /// The image, the clusters and the stages of an upgrade of agents.
    pub struct AgentUpgradeSpec {
        /// The image, with a tag or a digest. An agent takes it only from its present repository. Required and immutable.
        pub image: String,
        /// Selects Clusters in pull mode by their labels. Without it, all are selected. Immutable.
        pub cluster_selector: Option<LabelSelector>,
        /// The RolloutStrategy with the stages. Without one, the clusters go one at a time in the stage `remaining`. Immutable.
        pub rollout_strategy_name: String,
        /// If true, no further cluster starts.
        pub paused: bool,
    }
}

words! {
    /// What has become of an order.
    pub enum TrialState {
        /// A pod with the new image is starting or proving itself, or the old image is being restored.
        Running = "Running",
        /// The new pod leads, and is downloading the Works.
        Downloading = "Downloading",
        /// The new pod waits for permissions in the member.
        NeedsRights = "NeedsRights",
        /// The new pod has renewed the Lease and delivered.
        Upgraded = "Upgraded",
        /// The old image has been restored.
        Failed = "Failed",
        /// The order was taken back before the new pod led. The old image has been restored.
        Withdrawn = "Withdrawn",
        /// Another tool has set the image since.
        Overruled = "Overruled",
    }
}

impl TrialState {
    pub fn is_open(&self) -> bool {
        matches!(self, Self::Running | Self::Downloading | Self::NeedsRights)
    }
}

/// Asks an agent to take an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Order {
    /// The UID of the AgentUpgrade. An agent tries each once.
    pub upgrade: String,
    pub image: String,
    /// The image to replace. An order from a restored backup must not undo a later upgrade.
    pub from: String,
    /// How long the new pod may make no progress.
    pub deadline_seconds: u64,
}

/// What an agent runs, and whether it can change that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The image of the agent's pod, if it runs in one.
    pub image: String,
    /// Why the agent cannot change its image, as a clause.
    pub obstacle: String,
    /// The [`Order::upgrade`] of the last order that the agent has taken up.
    pub upgrade: String,
    pub state: Option<TrialState>,
    /// What that order waits for, or why it failed, as a clause.
    pub message: String,
}

/// Returns an image without its tag and its digest.
pub fn repository(image: &str) -> &str {
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    match name.rsplit_once(':') {
        // The colon of a registry's port is followed by the rest of the name.
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => name,
    }
}

/// Returns why a text does not name one version of an image.
pub fn image_problem(image: &str) -> Option<&'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/:@[]".contains(&byte);
    if image.len() > MAX_IMAGE_BYTES {
        return Some("must have no more than 512 characters");
    }
    if !image.bytes().all(is_allowed) || repository(image).is_empty() || image.contains("://") {
        return Some(
            "must be the name of an image, such as registry.example.com/evenkeel-agent:0.5.1",
        );
    }
    if repository(image) == image || image.ends_with([':', '@']) {
        return Some("must have a tag or a digest");
    }
    let is_digest = |hex: &str| hex.len() == 64 && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
    if image
        .split_once("@sha256:")
        .is_some_and(|(_, hex)| !is_digest(hex))
    {
        return Some("must have 64 hexadecimal digits after sha256:");
    }
    None
}

/// Returns why an agent that runs one image does not take another. Who may only write Clusters must not get any code into a member.
pub fn repository_obstacle(running: &str, wanted: &str) -> Option<String> {
    if repository(running) == repository(wanted) {
        return None;
    }
    Some(format!(
        "its agent takes images only from {}",
        repository(running)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tag_and_the_digest_may_change() {
        for (running, wanted, is_allowed) in [
            ("r.io/agent:1", "r.io/agent:2", true),
            ("r.io:5000/agent", "r.io:5000/agent:2@sha256:ab", true),
            ("agent@sha256:ab", "agent:2", true),
            ("r.io:5000/agent:1", "r.io:5001/agent:1", false),
            ("r.io/agent:1", "r.io/agent/other:1", false),
            ("agent:1", "agent:5000/other:1", false),
            ("agent:1", "r.io/agent:1", false),
        ] {
            assert_eq!(
                repository_obstacle(running, wanted).is_none(),
                is_allowed,
                "{wanted}"
            );
        }
    }

    #[test]
    fn an_image_names_one_version() {
        for image in [
            "agent:1",
            "r.io:5000/a/b:v1.2-rc_1",
            &format!("agent@sha256:{:064}", 0),
        ] {
            assert_eq!(image_problem(image), None, "{image}");
        }
        for image in [
            "",
            "agent",
            "r.io:5000/agent",
            "agent:",
            "agent@sha256:12",
            ":1",
            "agent:1 ",
            "https://r.io/agent:1",
        ] {
            assert!(image_problem(image).is_some(), "{image}");
        }
    }
}
