//! Staged rollouts (`rollout.evenkeel.io/v1alpha1`): the strategy, the state of a rollout, and approvals.

use k8s_openapi::apimachinery::pkg::{
    apis::meta::v1::{LabelSelector, Time},
    util::intstr::IntOrString,
};
use serde_json::Value;

use crate::{
    binding::ObjectReference,
    gates::{
        checks::{CheckStatus, MetricCheck},
        preflight::PreflightStatus,
    },
    overrides::OverrideSpec,
    upgrade::ApprovedKind,
    windows::Window,
    wire::{object, wire, words},
};

/// The API group.
pub const GROUP: &str = "rollout.evenkeel.io";
/// The name of the last stage, which has the clusters that no stage of the strategy selects.
pub const REMAINING_STAGE: &str = "remaining";
/// The default of `progressDeadline`.
pub const DEFAULT_PROGRESS_DEADLINE: &str = "10m";
/// The annotation on a Work that identifies the content of the template from which a rollout rendered it.
pub const DIGEST_ANNOTATION: &str = "rollout.evenkeel.io/digest";
/// The annotation on a pod template in a member. It changes with the configuration that the pods read at their start.
pub const CONFIGURATION_ANNOTATION: &str = "rollout.evenkeel.io/configuration";
/// The label of the `ReplicaSet`s and `ControllerRevision`s that record a workload's history. They are never propagated.
pub const HISTORY_LABEL: &str = "rollout.evenkeel.io/history";

/// Parses a duration such as `1h30m` into seconds, rounded up. Returns `None` if it is malformed or negative.
pub fn seconds(duration: &str) -> Option<i64> {
    let parsed: jiff::SignedDuration = duration.parse().ok()?;
    let rounding = i64::from(parsed.subsec_nanos() > 0);
    (!parsed.is_negative()).then(|| parsed.as_secs().saturating_add(rounding))
}

/// Parses a percentage from `1%` to `100%`.
pub fn percent(text: &str) -> Option<usize> {
    let number = text.strip_suffix('%')?.parse().ok()?;
    (1..=100).contains(&number).then_some(number)
}

object! {
    /// RolloutStrategy divides the fleet into stages, which a change passes in order. A policy names it in `rolloutStrategyName`.
    RolloutStrategy, "rolloutstrategies" in "rollout.evenkeel.io" / "v1alpha1", ClusterResourceScope, RolloutStrategySpec
}

object! {
    /// StagedRollout is the state of a resource template's latest rollout. Only the control plane writes it.
    StagedRollout, "stagedrollouts" in "rollout.evenkeel.io" / "v1alpha1", NamespaceResourceScope,
    StagedRolloutSpec, StagedRolloutStatus
}

object! {
    /// ClusterStagedRollout is the StagedRollout of a cluster-scoped resource template.
    ClusterStagedRollout, "clusterstagedrollouts" in "rollout.evenkeel.io" / "v1alpha1", ClusterResourceScope,
    StagedRolloutSpec, StagedRolloutStatus
}

object! {
    /// RolloutApproval lets one revision enter one stage. It is recorded in the StagedRollout, and is not stored itself.
    RolloutApproval, "rolloutapprovals" in "rollout.evenkeel.io" / "v1alpha1", NamespaceResourceScope, RolloutApprovalSpec
}

object! {
    /// ClusterRolloutApproval is the RolloutApproval for a ClusterStagedRollout.
    ClusterRolloutApproval, "clusterrolloutapprovals" in "rollout.evenkeel.io" / "v1alpha1", ClusterResourceScope,
    RolloutApprovalSpec
}

object! {
    /// RolloutSnapshot is a copy of one object of a revision, with its override policies. Only the control plane writes it.
    RolloutSnapshot, "rolloutsnapshots" in "rollout.evenkeel.io" / "v1alpha1", ClusterResourceScope, RolloutSnapshotSpec
}

words! {
    /// What happens when a rollout fails.
    pub enum FailureAction {
        /// All clusters return to the stable revision.
        Rollback = "Rollback",
        /// No further cluster gets the revision.
        Pause = "Pause",
    }

    /// The phase of a rollout.
    pub enum RolloutPhase {
        /// The revision is passing the stages.
        Progressing = "Progressing",
        /// Too many clusters have failed. The rollout goes on if they recover.
        Paused = "Paused",
        /// Too many clusters have failed, and all clusters have been returned to the stable revision.
        RolledBack = "RolledBack",
        /// The revision has passed all stages, and is the stable one.
        Succeeded = "Succeeded",
    }

    /// The state of one cluster in a rollout.
    pub enum ClusterRolloutState {
        /// The cluster has an earlier revision.
        Pending = "Pending",
        /// The revision changes nothing in the cluster.
        Unchanged = "Unchanged",
        /// The cluster has the revision, and is not healthy with it.
        Updating = "Updating",
        /// The cluster is healthy with the revision, but not yet for as long as its stage requires.
        Soaking = "Soaking",
        /// The cluster was healthy with the revision, and is adapting to another number of replicas.
        Scaling = "Scaling",
        /// The cluster has been healthy with the revision for as long as its stage requires.
        Updated = "Updated",
        /// The cluster was unhealthy with the revision for longer than the progress deadline.
        Failed = "Failed",
    }
}

wire! {
    /// The stages of a strategy, and its limits.
    pub struct RolloutStrategySpec {
        /// The stages in order. A cluster belongs to the first that selects it, and all others form a last stage, `remaining`.
        pub stages: Vec<RolloutStage>,
        /// How long a cluster may be unhealthy with a new revision before it counts as failed. Defaults to `10m`.
        pub progress_deadline: String,
        /// The number of failed clusters that a rollout tolerates. Defaults to 0.
        pub max_failures: i32,
        /// What happens when more clusters fail. Defaults to `Rollback`.
        pub on_failure: Option<FailureAction>,
        /// Whether a template that is new to the fleet passes the stages too. If false, it goes to all its clusters at once.
        pub stage_first_revision: bool,
        /// Whether each cluster's agent dry-runs a revision before its first stage opens. A rejection pauses the rollout.
        pub preflight: bool,
    }

    /// A group of clusters that get a revision together.
    pub struct RolloutStage {
        /// The name of the stage. Required.
        pub name: String,
        /// Selects clusters by their labels. `{}` selects all. Required.
        pub label_selector: Option<LabelSelector>,
        /// How long each cluster has to be healthy with the revision before the next stage opens, such as `10m`. Defaults to no time.
        pub soak: String,
        /// The number of clusters that are updated at once, or a percentage of the workload's clusters in this stage, rounded down
        /// to at least 1. Defaults to 1.
        pub max_concurrency: Option<IntOrString>,
        /// Whether the stage opens only after a RolloutApproval.
        pub require_approval: bool,
        /// The windows in which a cluster of this stage may start a change. Without any, it may at all times.
        pub windows: Vec<Window>,
        /// The dates on which nothing starts, each as `2027-12-24`, or as an inclusive range `2027-12-24/2028-01-02`.
        pub blackout_dates: Vec<String>,
        /// The IANA time zone of `windows` and `blackoutDates`, such as `Europe/Paris`. Defaults to `UTC`.
        pub time_zone: String,
        /// The metrics that judge each cluster of the stage, from its soak until the change has ended. They apply to workloads and to FleetUpgrades.
        pub checks: Vec<MetricCheck>,
    }

    /// The subject of a rollout.
    pub struct StagedRolloutSpec {
        /// The resource template.
        pub resource: ObjectReference,
        /// The name of the RolloutStrategy.
        pub strategy_name: String,
    }

    /// The progress of a rollout.
    pub struct StagedRolloutStatus {
        /// The phase of the latest revision.
        pub phase: Option<RolloutPhase>,
        /// The number of the latest revision.
        pub revision: i64,
        /// The number of the last revision that passed all stages, or 0 if none has. A rollback returns to it.
        pub stable_revision: i64,
        /// The stage that the latest revision is in, waits for, or failed in.
        pub stage: String,
        /// What the rollout waits for, or why it failed.
        pub message: String,
        /// The stages that the latest revision has entered.
        pub stages: Vec<StageStatus>,
        /// The approvals of the latest revision.
        pub approvals: Vec<StageApproval>,
        /// The clusters of the template, sorted by name.
        pub clusters: Vec<ClusterRolloutStatus>,
        /// The revisions that are in use.
        pub revisions: Vec<Revision>,
        /// The measurements of the stages' checks, for each cluster.
        pub checks: Vec<CheckStatus>,
        /// The outcome of the dry run in each cluster.
        pub preflight: Vec<PreflightStatus>,
    }

    /// A stage that a revision has entered.
    pub struct StageStatus {
        /// The name of the stage.
        pub name: String,
        /// When the stage opened.
        pub start_time: Option<Time>,
        /// When the stage passed.
        pub end_time: Option<Time>,
    }

    /// The record of an approval.
    pub struct StageApproval {
        /// The name of the stage.
        pub stage: String,
        /// The user who approved it.
        pub user: String,
        /// When it was approved.
        pub time: Option<Time>,
    }

    /// One cluster in a rollout.
    pub struct ClusterRolloutStatus {
        /// The name of the cluster.
        pub name: String,
        /// The stage that the cluster belongs to.
        pub stage: String,
        /// The revision that the cluster is to run, or 0 while it may run none.
        pub revision: i64,
        /// The revision that the workload keeps until the dependencies of `revision` are applied in the cluster.
        pub previous_revision: Option<i64>,
        /// The state of the cluster with regard to the latest revision.
        pub state: Option<ClusterRolloutState>,
        /// Why the cluster is not healthy with the revision.
        pub message: String,
        /// Since when the clock of the state has been running. It is unset while the cluster's health is unknown.
        pub since: Option<Time>,
        /// The soak time before `since`.
        pub healthy_seconds: Option<i64>,
        /// The time before `since` that counts towards the progress deadline.
        pub unhealthy_seconds: Option<i64>,
        /// The generations of the Work and of the member's object, added up, when the cluster was last healthy.
        pub healthy_generation: Option<i64>,
        /// When the soak began, in a stage with checks. No measurement of an earlier time counts.
        pub soak_start_time: Option<Time>,
        /// The earlier stages that do not have the workload, and whose soak and checks this cluster has taken over.
        pub stands_in_for: Vec<String>,
    }

    /// One state of a template, its override policies and its dependencies.
    pub struct Revision {
        /// The number of the revision.
        pub number: i64,
        /// The template, followed by its dependencies.
        pub objects: Vec<RevisionObject>,
    }

    /// One object of a revision.
    pub struct RevisionObject {
        /// The API group of the object.
        pub group: String,
        /// The kind of the object.
        pub kind: String,
        /// The namespace of the object.
        pub namespace: String,
        /// The name of the object.
        pub name: String,
        /// The RolloutSnapshot with its content. It is unset for a dependency that does not exist.
        pub snapshot: String,
    }

    /// What is approved.
    pub struct RolloutApprovalSpec {
        /// The name of the StagedRollout. Required.
        pub rollout_name: String,
        /// The revision, which must be the rollout's latest. Required.
        pub revision: i64,
        /// The name of the stage. Required.
        pub stage: String,
        /// Rejects the revision instead. All clusters return to the stable revision, whatever the strategy's `onFailure`.
        pub reject: bool,
        /// In a ClusterRolloutApproval, the kind that `rolloutName` names: `ClusterStagedRollout` (default) or `FleetUpgrade`, which needs no `revision`.
        pub rollout_kind: Option<ApprovedKind>,
    }

    /// The content of one object of a revision.
    pub struct RolloutSnapshotSpec {
        /// The template whose rollout this belongs to.
        pub owner: ObjectReference,
        /// The object, without the fields that reach no member.
        pub object: Value,
        /// What else its manifests depend on: which of its values are defaults, and the values of the overrides' variables.
        pub render_inputs: Option<Value>,
        /// The generation of the object.
        pub generation: i64,
        /// The override policies that selected the object, in the order in which they apply.
        pub overrides: Vec<OverrideSnapshot>,
        /// A digest of the object without its replicas, and of the overrides.
        pub digest: String,
    }

    /// A copy of an override policy.
    pub struct OverrideSnapshot {
        /// The namespace of the policy. It is unset for a ClusterOverridePolicy.
        pub namespace: String,
        /// The name of the policy.
        pub name: String,
        /// The spec of the policy, without its selectors.
        pub spec: OverrideSpec,
        /// Why the policy could not be decoded.
        pub error: String,
    }
}

impl StagedRolloutStatus {
    /// Returns whether the latest revision has neither passed all stages nor been rolled back.
    pub fn is_running(&self) -> bool {
        matches!(
            self.phase,
            Some(RolloutPhase::Progressing | RolloutPhase::Paused)
        )
    }

    /// Returns whether the latest revision is paused or rolled back.
    pub fn has_failed(&self) -> bool {
        matches!(
            self.phase,
            Some(RolloutPhase::Paused | RolloutPhase::RolledBack)
        )
    }

    /// Looks up a cluster by name.
    pub fn cluster(&self, name: &str) -> Option<&ClusterRolloutStatus> {
        let index = self
            .clusters
            .binary_search_by(|cluster| cluster.name.as_str().cmp(name));
        index.ok().map(|index| &self.clusters[index])
    }

    /// Returns the objects of a revision, or none if it is not in use.
    pub fn objects(&self, revision: i64) -> &[RevisionObject] {
        let found = self.revisions.iter().find(|one| one.number == revision);
        found.map_or(&[], |found| &found.objects)
    }

    /// Returns whether the latest revision has passed a stage.
    pub fn has_passed(&self, stage: &str) -> bool {
        self.stages
            .iter()
            .any(|one| one.name == stage && one.end_time.is_some())
    }
}

impl RevisionObject {
    /// Returns whether both name the same object, whatever its content.
    pub fn is_same_object(&self, other: &Self) -> bool {
        (&self.group, &self.kind, &self.namespace, &self.name)
            == (&other.group, &other.kind, &other.namespace, &other.name)
    }
}
