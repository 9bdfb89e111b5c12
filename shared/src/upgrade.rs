//! FleetUpgrade (`hosted.evenkeel.io/v1alpha1`): a Kubernetes upgrade of many clusters, in stages.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time};

use crate::{
    rollout::{StageApproval, StageStatus},
    wire::{object, wire, words},
};

/// The resource of FleetUpgrades.
pub const PLURAL: &str = "fleetupgrades";
/// On a FleetUpgrade: the [`Selection`] at its creation, as JSON.
pub const SELECTION_ANNOTATION: &str = "hosted.evenkeel.io/selected-clusters";
/// On a HostedCluster: the [`SpecEdit`] that a FleetUpgrade waits for, as JSON.
pub const EDIT_ANNOTATION: &str = "hosted.evenkeel.io/upgrade-step";
/// On a HostedCluster: the name of the last FleetUpgrade that has raised one of its versions.
pub const UPGRADED_ANNOTATION: &str = "hosted.evenkeel.io/upgraded-by";
/// On a Cluster: the keys of the taints that a FleetUpgrade has added, separated by commas.
pub const TAINTS_ANNOTATION: &str = "hosted.evenkeel.io/upgrade-taints";
/// On a Cluster: a new value makes its agent read the deprecated APIs again.
pub const SCAN_ANNOTATION: &str = "hosted.evenkeel.io/scan-deprecated-apis";
/// On a Cluster: its agent's [`DeprecationReport`], as JSON.
pub const REPORT_ANNOTATION: &str = "agent.evenkeel.io/deprecated-apis";
/// On a Cluster: its agent's [`NodeReport`], as JSON.
pub const NODES_ANNOTATION: &str = "agent.evenkeel.io/nodes";
/// The most entries of a [`DeprecationReport`].
pub const MAX_DEPRECATED_APIS: usize = 30;

/// Returns the minor version of `1.34`, `v1.34.2` or `1.34.2-gke.1`.
pub fn minor(version: &str) -> Option<u64> {
    let rest = version.trim_start_matches('v').strip_prefix("1.")?;
    rest.split(|c: char| !c.is_ascii_digit())
        .next()?
        .parse()
        .ok()
}

object! {
    /// FleetUpgrade takes the selected clusters to a Kubernetes version, in the stages of a RolloutStrategy.
    FleetUpgrade, "fleetupgrades" in "hosted.evenkeel.io" / "v1alpha1", ClusterResourceScope, FleetUpgradeSpec, FleetUpgradeStatus
}

words! {
    /// The phase of an upgrade.
    pub enum UpgradePhase {
        /// Clusters are being upgraded, or wait for their turn.
        Progressing = "Progressing",
        /// Nothing starts, because a cluster has failed or `spec.paused` is set.
        Paused = "Paused",
        /// All stages have passed.
        Succeeded = "Succeeded",
        /// A later AgentUpgrade for one of its clusters has taken its place.
        Superseded = "Superseded",
    }

    /// The state of one cluster in an upgrade.
    pub enum UpgradeState {
        /// The cluster waits for its turn.
        Pending = "Pending",
        /// The cluster does not start until its blocks are gone or confirmed.
        Blocked = "Blocked",
        /// The workloads are leaving the cluster.
        Draining = "Draining",
        /// The cloud, or the cluster's owner, is upgrading it.
        Upgrading = "Upgrading",
        /// The cluster has yet to be Ready at the new version, with healthy workloads.
        Verifying = "Verifying",
        /// The cluster is healthy, but not yet for as long as its stage requires.
        Soaking = "Soaking",
        /// The cluster has passed.
        Upgraded = "Upgraded",
        /// The cluster had the version before its turn.
        Unchanged = "Unchanged",
        /// The cluster is deleted, or has left the selection before its turn.
        Skipped = "Skipped",
        /// A cloud operation has failed, a version has fallen, or the cluster was unhealthy for longer than the progress deadline.
        Failed = "Failed",
    }

    /// What a block is about.
    pub enum BlockType {
        /// A Work uses an API that the upgrade removes.
        RemovedApi = "RemovedAPI",
        /// The member's API server has had requests for an API that the upgrade removes.
        RequestedApi = "RequestedAPI",
        /// The cloud has a finding against the upgrade.
        CloudFinding = "CloudFinding",
        /// The cloud does not list a version for the cluster.
        VersionNotOffered = "VersionNotOffered",
        /// A workload would lose replicas without the cluster.
        NotSurvivable = "NotSurvivable",
        /// A check could not be made.
        CheckFailed = "CheckFailed",
        /// A node pool has an image of its own, which a version does not replace.
        CustomImage = "CustomImage",
        /// The control plane was restored from a backup during the upgrade.
        Restored = "Restored",
        /// A cloud operation has failed. A confirmation sends it again.
        OperationFailed = "OperationFailed",
        /// The cluster is not healthy after a step. A confirmation lets it go on.
        Unhealthy = "Unhealthy",
        /// The control plane or a pool has gone back to an earlier version. A confirmation upgrades it again.
        VersionFell = "VersionFell",
        /// Nodes that the upgrade does not manage have an earlier version. A confirmation leaves them as they are.
        OldNodes = "OldNodes",
        /// A PodDisruptionBudget allows no eviction, so nodes cannot be replaced.
        DisruptionBudget = "DisruptionBudget",
        /// The HostedCluster holds a change for a confirmation. The block cannot be confirmed.
        HeldOperation = "HeldOperation",
        /// A pool that the upgrade leaves as it is would be too far behind the control plane. The block cannot be confirmed.
        VersionSkew = "VersionSkew",
    }

    /// The kind that a ClusterRolloutApproval is for.
    pub enum ApprovedKind {
        /// The rollout of a cluster-scoped template.
        ClusterStagedRollout = "ClusterStagedRollout",
        /// An upgrade of Kubernetes.
        FleetUpgrade = "FleetUpgrade",
        /// An upgrade of agents.
        AgentUpgrade = "AgentUpgrade",
    }
}

impl ApprovedKind {
    pub fn is_upgrade(&self) -> bool {
        matches!(self, Self::FleetUpgrade | Self::AgentUpgrade)
    }
}

impl FleetUpgradeStatus {
    pub fn has_ended(&self) -> bool {
        matches!(
            self.phase,
            Some(UpgradePhase::Succeeded | UpgradePhase::Superseded)
        )
    }
}

wire! {
    /// The clusters, the version and the stages of an upgrade.
    pub struct FleetUpgradeSpec {
        /// Selects Clusters by their labels when the upgrade is created. `{}` selects all. Required and immutable.
        pub cluster_selector: Option<LabelSelector>,
        /// The minor version to reach, such as `"1.35"`. Required and immutable.
        pub kubernetes_version: String,
        /// The RolloutStrategy with the stages. Without one, the clusters go one at a time in the stage `remaining`. Immutable.
        pub rollout_strategy_name: String,
        /// Whether each cluster is drained first, and gets its workloads back afterwards.
        pub evacuate: bool,
        /// If true, no cluster and no cloud operation starts. Running operations end by themselves.
        pub paused: bool,
        /// The IDs of the failed preflight checks to override, from `status.clusters[].blocks`.
        pub confirmed_blocks: Vec<String>,
    }

    /// The plan and the progress of an upgrade. Only the control plane writes it.
    pub struct FleetUpgradeStatus {
        /// The generation that the status describes.
        pub observed_generation: i64,
        /// The phase of the upgrade.
        pub phase: Option<UpgradePhase>,
        /// The stage that the upgrade is in, or waits for.
        pub stage: String,
        /// What the upgrade waits for.
        pub message: String,
        /// The condition `Ready`, which is True once the upgrade has succeeded. Otherwise its reason says what it waits for.
        pub conditions: Vec<Condition>,
        /// The stages that have opened.
        pub stages: Vec<StageStatus>,
        /// The approvals of stages.
        pub approvals: Vec<StageApproval>,
        /// The clusters in the order of their stages, and by name within a stage.
        pub clusters: Vec<ClusterUpgrade>,
        /// The measurements of the stages' checks, for each cluster.
        pub checks: Vec<crate::gates::checks::CheckStatus>,
    }

    /// One cluster in an upgrade.
    pub struct ClusterUpgrade {
        /// The name of the cluster.
        pub name: String,
        /// The stage of the cluster. It follows the cluster's labels until the cluster starts.
        pub stage: String,
        /// The state of the cluster.
        pub state: Option<UpgradeState>,
        /// What the cluster waits for.
        pub message: String,
        /// `EKS`, `AKS` or `GKE`. It is unset for a cluster that its owner upgrades.
        pub provider: String,
        /// The version that the cluster last reported.
        pub version: String,
        /// The steps that are left, in order.
        pub steps: Vec<String>,
        /// The step that has passed its preflight, and may be sent.
        pub cleared_step: String,
        /// The minor version to which the control plane goes in one step, because it is out of support.
        pub lowest_supported: Option<u64>,
        /// The highest minor version that `control plane` and each `pool NAME` have run during the upgrade.
        pub reached: BTreeMap<String, u64>,
        /// Since when the cluster has waited without progress.
        pub waiting_since: Option<Time>,
        /// What a person can do, once the cluster has waited for longer than the progress deadline.
        pub next_step: String,
        /// What keeps the cluster from starting or from passing, unless it is confirmed.
        pub blocks: Vec<Block>,
        /// When the cluster's checks were first made. They are made again before it starts.
        pub first_check_time: Option<Time>,
        /// When the cluster started.
        pub start_time: Option<Time>,
        /// Whether the upgrade keeps the cluster drained.
        pub drained: bool,
        /// When the upgrade ended the drain.
        pub return_time: Option<Time>,
        /// The bindings of the workloads that were healthy in the cluster at its start, as `NAMESPACE/NAME`.
        pub workloads: Vec<String>,
        /// Since when the clock of the soak or of the progress deadline has been running.
        pub since: Option<Time>,
        /// The soak time before `since`.
        pub healthy_seconds: Option<i64>,
        /// The time before `since` that counts towards the progress deadline.
        pub unhealthy_seconds: Option<i64>,
    }

    /// A reason not to go on with a cluster.
    pub struct Block {
        /// The ID that overrides this one check when it is put into `spec.confirmedBlocks`.
        pub id: String,
        /// What the check is about.
        pub type_: Option<BlockType>,
        /// What was found.
        pub message: String,
        /// Whether `spec.confirmedBlocks` has the ID.
        pub confirmed: bool,
    }

    /// The clusters that an upgrade selected at its creation, and that its author may change.
    pub struct Selection {
        /// The clusters that are upgraded through their HostedClusters.
        pub hosted: Vec<String>,
        /// The clusters that their owners upgrade.
        pub others: Vec<String>,
    }

    /// A version that an upgrade has put into the spec of a HostedCluster.
    pub struct SpecEdit {
        /// The name of the FleetUpgrade.
        pub upgrade: String,
        /// The UID of the FleetUpgrade.
        pub uid: String,
        /// The node pool. It is unset for the control plane.
        pub pool: String,
        /// The new version.
        pub version: String,
        /// The version that the spec had. It is unset if the spec did not manage it.
        pub previous: String,
        /// Whether the spec lacked the pool.
        pub adds_pool: bool,
        /// Whether the spec lacked the list of pools.
        pub adds_list: bool,
        /// The tokens of the operations that had failed before.
        pub earlier_failures: Vec<String>,
        /// Whether the cloud shows the version as requested already. The spec then stays as it is, and the request is sent again.
        pub repeats: bool,
    }

    /// The versions of a member's nodes, and what keeps those from being replaced.
    pub struct NodeReport {
        /// The nodes by version and pool, the oldest first.
        pub kubelets: Vec<KubeletGroup>,
        /// The PodDisruptionBudgets that allow no eviction.
        pub budgets: Vec<BlockingBudget>,
        /// Why the budgets could not be read.
        pub budget_error: String,
    }

    /// The nodes of one pool that run one minor version.
    pub struct KubeletGroup {
        /// The minor version of their kubelets.
        pub minor: u64,
        /// The pool that their cloud's label names. It is unset for other nodes.
        pub pool: String,
        /// The first few of their names.
        pub nodes: Vec<String>,
    }

    /// A PodDisruptionBudget that allows no eviction.
    pub struct BlockingBudget {
        /// Its namespace and name.
        pub name: String,
        /// Whether a Work has delivered it, so that it leaves in a drain.
        pub delivered: bool,
    }

    /// The deprecated APIs that a member's API server has had requests for, by its gauge `apiserver_requested_deprecated_apis`.
    pub struct DeprecationReport {
        /// The value of the Cluster's annotation `hosted.evenkeel.io/scan-deprecated-apis` before the gauge was read.
        pub scan: String,
        /// Why the gauge could not be read.
        pub error: String,
        /// The APIs that a known release removes, the earliest removal first.
        pub apis: Vec<DeprecatedApi>,
    }

    /// One resource in a deprecated version.
    pub struct DeprecatedApi {
        /// The group and the version, such as `batch/v1beta1`.
        pub api_version: String,
        /// The plural name of the resource.
        pub resource: String,
        /// The minor version that no longer serves it.
        pub removed_in: u64,
    }
}
