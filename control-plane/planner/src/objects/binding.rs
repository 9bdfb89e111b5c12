//! What a ResourceBinding says: its policy, its clusters and their shares.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_placement::{affinity, fleet::ClusterView};
use evenkeel_render::{
    renderer::Share,
    template::{TemplateInfo, group_of},
};
use evenkeel_shared::{
    binding::{ResourceBinding, ResourceBindingSpec, TargetCluster, WorkloadAffinityGroups},
    delivery::Authorship,
    moves::Fencing,
    placement::{Placement, ReplicaSchedulingType, WorkloadAffinityTerm},
    policy::{ConflictResolution, PropagationSpec, PurgeMode, StatusAggregation},
    well_known,
};

use crate::memory::TrackedBinding;

/// The policy that claims a template.
#[derive(Clone, Debug, PartialEq)]
pub struct Claim {
    /// The policy's namespace; empty for a ClusterPropagationPolicy.
    pub namespace: String,
    pub name: String,
    /// The policy's permanent ID.
    pub id: String,
    pub spec: PropagationSpec,
    /// The policy's `failover.cluster.fencing`.
    pub fencing: Option<Fencing>,
}

impl Claim {
    pub fn is_add_on(&self) -> bool {
        super::add_on::is_policy_for(&self.namespace, &self.spec.placement)
    }

    /// Returns the policy's `rolloutStrategyName`, if it has one.
    pub fn rollout_strategy(&self) -> Option<&str> {
        Some(self.spec.rollout_strategy_name.as_str()).filter(|name| !name.is_empty())
    }
}

/// The settings that a dependency inherits from the workloads that need it. If they differ, the setting that is on wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InheritedSettings {
    pub preserve: bool,
    pub overwrite: bool,
}

impl InheritedSettings {
    pub fn add(&mut self, dependent: &ResourceBindingSpec) {
        self.preserve |= dependent.preserve_resources_on_deletion == Some(true);
        self.overwrite |= dependent.conflict_resolution == Some(ConflictResolution::Overwrite);
    }

    /// Applies the settings to a dependency's binding. A dependency with its own policy keeps that policy's conflict resolution.
    pub fn apply(self, dependency: &mut ResourceBindingSpec) {
        if self.preserve {
            dependency.preserve_resources_on_deletion = Some(true);
        }
        if self.overwrite && dependency.placement.is_none() {
            dependency.conflict_resolution = Some(ConflictResolution::Overwrite);
        }
    }
}

/// On a binding: its policy's `statusAggregation`. Like the binding's spec, it outlives the policy.
pub(crate) const STATUS_AGGREGATION_ANNOTATION: &str = "policy.evenkeel.io/status-aggregation";

/// Returns the `statusAggregation` that a binding has from its policy.
pub(crate) fn status_aggregation(binding: &ResourceBinding) -> Option<StatusAggregation> {
    annotation(binding, STATUS_AGGREGATION_ANNOTATION).map(StatusAggregation::from)
}

/// On a binding: its policy's `rolloutStrategyName`. It outlives the policy, so that deleting that releases no change.
pub(crate) const ROLLOUT_STRATEGY_ANNOTATION: &str = "policy.evenkeel.io/rollout-strategy";

/// On a binding: its policy's `fencing`.
pub(crate) const FENCING_ANNOTATION: &str = "failover.evenkeel.io/fencing";

/// Returns the `rolloutStrategyName` that a binding has from its policy.
pub fn rollout_strategy(binding: &ResourceBinding) -> Option<&str> {
    annotation(binding, ROLLOUT_STRATEGY_ANNOTATION)
}

/// Returns the finalizer that keeps a binding until its Works are deleted.
pub(crate) fn finalizer(namespace: &str) -> &'static str {
    if namespace.is_empty() {
        well_known::CLUSTER_BINDING_FINALIZER
    } else {
        well_known::BINDING_FINALIZER
    }
}

/// Returns the namespace and name of the policy that claims a binding. The namespace is empty for a cluster-wide policy.
pub fn claiming_policy(binding: &ResourceBinding) -> Option<(&str, &str)> {
    let annotations = binding.metadata.annotations.as_ref()?;
    let lookup = |key: &str| annotations.get(key).map(String::as_str);
    match lookup(well_known::CLUSTER_POLICY_NAME_ANNOTATION) {
        Some(name) => Some(("", name)),
        None => Some((
            lookup(well_known::POLICY_NAMESPACE_ANNOTATION)?,
            lookup(well_known::POLICY_NAME_ANNOTATION)?,
        )),
    }
}

/// Returns whether a binding refers to a template's group, kind, namespace and name.
pub(crate) fn refers_to(binding: &ResourceBinding, template: &TemplateInfo) -> bool {
    let reference = &binding.spec.resource;
    reference.kind == template.kind
        && reference.name == template.name
        && reference.namespace == template.namespace
        && group_of(&reference.api_version) == group_of(&template.api_version)
}

/// Returns whether a binding refers to this object, and not to a deleted object of the same name.
pub fn is_bound_to(binding: &ResourceBinding, template: &TemplateInfo) -> bool {
    let uid = &binding.spec.resource.uid;
    refers_to(binding, template) && (uid.is_empty() || *uid == template.uid)
}

/// Returns whether a binding is owned by a deleted template of the same name. A binding that was imported without its owner is
/// not, and the template adopts it.
pub(crate) fn has_former_owner(binding: &ResourceBinding, template: &TemplateInfo) -> bool {
    let mut owners = binding.metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.kind == template.kind && owner.uid != template.uid)
        || (is_orphaned(binding) && !is_bound_to(binding, template))
}

/// Returns whether a deletion with `--cascade=orphan` has reached a binding.
pub fn is_orphaned(binding: &ResourceBinding) -> bool {
    annotation(binding, evenkeel_shared::delivery::ORPHANED_ANNOTATION).is_some()
}

/// Returns whether `propagateDeps` is set in a template's policy or, without a policy, in its binding.
pub fn propagates_dependencies(claim: Option<&Claim>, current: Option<&ResourceBinding>) -> bool {
    let from_binding = current.is_some_and(|binding| binding.spec.propagate_deps);
    claim.map_or(from_binding, |claim| claim.spec.propagate_deps)
}

fn has_replicas(binding: &ResourceBinding) -> bool {
    binding
        .spec
        .clusters
        .iter()
        .any(|target| target.replicas > 0)
}

/// Records that the scheduler has assigned the replicas of a custom resource, or has found them unknown.
pub(crate) fn record_assignment(binding: &mut TrackedBinding, is_known: bool) {
    binding.memory.is_scaled_to_zero = is_known && !has_replicas(binding);
}

/// Returns whether the replicas of a custom resource's clusters are the scheduler's decision.
pub(crate) fn is_assigned(binding: &TrackedBinding) -> bool {
    has_replicas(binding) || binding.memory.is_scaled_to_zero
}

/// Returns what the manifest for a cluster gets of a binding's replicas.
pub fn manifest_share(binding: &TrackedBinding, cluster: &str) -> Share {
    let target = binding
        .spec
        .clusters
        .iter()
        .find(|target| target.name == cluster);
    Share {
        replicas: target.map(|target| target.replicas),
        is_assigned: is_assigned(binding),
    }
}

/// Returns whether a placement gives each cluster only a share of the replicas.
pub fn divides(placement: &Placement) -> bool {
    let strategy = placement.replica_scheduling.as_ref();
    strategy.is_some_and(|strategy| {
        strategy.replica_scheduling_type != Some(ReplicaSchedulingType::Duplicated)
    }) || !placement.topology_spread_constraints.is_empty()
}

/// Returns whether a binding has replicas that its placement divides.
///
/// Whether inherited constraints divide them depends on the pod template, so only the shares show it. One cluster counts as a division.
pub fn is_divided(spec: &ResourceBindingSpec) -> bool {
    let is_duplicated = || {
        spec.clusters.len() > 1
            && spec
                .clusters
                .iter()
                .all(|target| target.replicas == spec.replicas)
    };
    let may_inherit = |placement: &Placement| {
        placement.inherit_topology_spread_constraints && placement.replica_scheduling.is_none()
    };
    spec.replicas > 0
        && spec.components.len() <= 1
        && spec.placement.as_ref().is_some_and(|placement| {
            divides(placement) || (may_inherit(placement) && !is_duplicated())
        })
}

/// Returns the replicas of some clusters together.
pub fn total(clusters: &[TargetCluster]) -> i64 {
    clusters
        .iter()
        .map(|target| i64::from(target.replicas))
        .sum()
}

/// Returns the replicas of one among some clusters.
pub fn share(clusters: &[TargetCluster], name: &str) -> i32 {
    clusters
        .iter()
        .find(|target| target.name == name)
        .map_or(0, |target| target.replicas)
}

/// Returns whether a binding's template runs pods, as opposed to a Service, a ConfigMap or another object that pods may need.
pub fn runs_pods(spec: &ResourceBindingSpec) -> bool {
    const KINDS: [&str; 7] = [
        "Deployment",
        "StatefulSet",
        "DaemonSet",
        "ReplicaSet",
        "ReplicationController",
        "CronJob",
        "Pod",
    ];
    spec.replicas > 0
        || spec.runs_to_completion
        || !spec.components.is_empty()
        || KINDS.contains(&spec.resource.kind.as_str())
}

/// Returns whether a binding's template is of one of Kubernetes' kinds that have no pods. It moves only with the pods that use it.
pub fn only_serves_pods(spec: &ResourceBindingSpec) -> bool {
    let version = &spec.resource.api_version;
    let kind = &spec.resource.kind;
    let resource = serde_json::json!({"apiVersion": version, "kind": kind});
    !runs_pods(spec) && evenkeel_interpreter::builtin::kind(&resource).is_some()
}

/// Returns whether a binding has target clusters or eviction tasks.
pub fn is_placed(binding: &ResourceBinding) -> bool {
    let spec = &binding.spec;
    !spec.clusters.is_empty() || !spec.graceful_eviction_tasks.is_empty()
}

/// Returns a template's workload affinity groups, each as `key=value` of a label. A template without the label has no group.
pub fn groups(template: &TemplateInfo, placement: &Placement) -> Option<WorkloadAffinityGroups> {
    let desired = placement.workload_affinity.as_ref()?;
    let group = |term: &Option<WorkloadAffinityTerm>| {
        let key = &term.as_ref()?.group_by_label_key;
        let value = template.labels.get(key)?;
        Some(format!("{key}={value}"))
    };
    let groups = WorkloadAffinityGroups {
        affinity_group: group(&desired.affinity).unwrap_or_default(),
        anti_affinity_group: group(&desired.anti_affinity).unwrap_or_default(),
    };
    (groups != WorkloadAffinityGroups::default()).then_some(groups)
}

/// Returns the name of the affinity term that selected a binding's clusters, or an empty string.
pub(crate) fn affinity_in_use(binding: &TrackedBinding) -> &str {
    match (&binding.memory.affinity, &binding.status) {
        (Some(recorded), _) => recorded,
        (None, Some(status)) => &status.scheduler_observed_affinity_name,
        (None, None) => "",
    }
}

/// Returns an annotation of a binding.
pub fn annotation<'a>(binding: &'a ResourceBinding, key: &str) -> Option<&'a str> {
    let annotations = binding.metadata.annotations.as_ref()?;
    annotations.get(key).map(String::as_str)
}

/// Sets or removes an annotation of a binding.
pub(crate) fn annotate(binding: &mut ResourceBinding, key: &str, value: Option<String>) {
    let mut annotations = binding.metadata.annotations.take().unwrap_or_default();
    match value {
        Some(value) => annotations.insert(key.to_owned(), value),
        None => annotations.remove(key),
    };
    // The store drops an empty map, and the binding must equal what is read back.
    binding.metadata.annotations = (!annotations.is_empty()).then_some(annotations);
}

/// Returns whether `rescheduleTriggeredAt` requests a rescheduling that has not happened yet.
pub fn is_reschedule_requested(binding: &TrackedBinding) -> bool {
    let requested = binding.spec.reschedule_triggered_at.as_ref();
    requested.is_some_and(|time| Some(time.0) != binding.memory.rescheduled_at)
}

/// Returns whether dispatching to a cluster is suspended.
pub fn is_suspended(spec: &ResourceBindingSpec, cluster: &str) -> bool {
    spec.suspension.as_ref().is_some_and(|suspension| {
        suspension.dispatching == Some(true)
            || suspension
                .dispatching_on_clusters
                .as_ref()
                .is_some_and(|clusters| clusters.cluster_names.iter().any(|name| name == cluster))
    })
}

/// Returns the clusters that should have a Work: the binding's targets, those of the bindings that depend on it, and those
/// with a graceful eviction in progress.
pub fn targets(binding: &ResourceBindingSpec) -> BTreeSet<&str> {
    let mut targets = desired_clusters(binding);
    targets.extend(clusters_keeping_work(binding));
    targets
}

/// Returns the clusters whose Work is kept up to date: [`targets`] without those that are being evicted from.
pub fn desired_clusters(binding: &ResourceBindingSpec) -> BTreeSet<&str> {
    let required = binding
        .required_by
        .iter()
        .flat_map(|snapshot| &snapshot.clusters);
    binding
        .clusters
        .iter()
        .chain(required)
        .map(|target| target.name.as_str())
        .collect()
}

/// Returns the clusters that are being evicted from and keep their Work until the task ends.
pub fn clusters_keeping_work(spec: &ResourceBindingSpec) -> impl Iterator<Item = &str> {
    spec.graceful_eviction_tasks
        .iter()
        .filter(|task| task.purge_mode != Some(PurgeMode::Directly))
        .map(|task| task.from_cluster.as_str())
}

/// Returns whether a cluster matches any of a placement's affinities.
pub fn is_placed_in(placement: &Placement, cluster: &ClusterView) -> bool {
    let terms = &placement.cluster_affinities;
    match &placement.cluster_affinity {
        Some(only) if affinity::matches(only, cluster) => true,
        None if terms.is_empty() => true,
        _ => terms.iter().any(|term| is_in_term(term, cluster)),
    }
}

/// Returns whether an affinity term selects a cluster, itself or as its overflow.
pub(crate) fn is_in_term(
    term: &evenkeel_shared::placement::ClusterAffinityTerm,
    cluster: &ClusterView,
) -> bool {
    let mut overflow = term.overflow_affinities.iter();
    affinity::matches(&term.affinity, cluster)
        || overflow.any(|further| affinity::matches(&further.affinity, cluster))
}

/// Returns the clusters of a division.
pub(crate) fn targets_of(shares: &BTreeMap<String, i32>) -> Vec<TargetCluster> {
    shares
        .iter()
        .map(|(name, replicas)| target(name, *replicas))
        .collect()
}

pub(crate) fn shares_of(clusters: &[TargetCluster]) -> BTreeMap<String, i32> {
    clusters
        .iter()
        .map(|target| (target.name.clone(), target.replicas))
        .collect()
}

pub fn has(clusters: &[TargetCluster], name: &str) -> bool {
    clusters.iter().any(|target| target.name == name)
}

pub(crate) fn target(name: &str, replicas: i32) -> TargetCluster {
    TargetCluster {
        name: name.to_owned(),
        replicas,
        ..TargetCluster::default()
    }
}

/// Returns the replicas of a divided workload whose template has only the default `count`. Dropping `replicas` for an autoscaler is no
/// order to run one, which would take the workload from all its clusters but one.
pub fn kept_replicas(
    spec: &ResourceBindingSpec,
    authorship: &Authorship,
    count: Option<i32>,
) -> Option<i32> {
    let default = authorship.defaults.get("/spec/replicas")?;
    // A dry run scales the template, and not the record of its defaults.
    if default.as_i64() != count.map(i64::from) || !is_divided(spec) {
        return None;
    }
    Some(spec.replicas)
}
