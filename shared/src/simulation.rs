//! PlacementSimulation (`placement.evenkeel.io/v1alpha1`): what a change, or the loss of clusters, would do to the placements.

use serde_json::Value;

use crate::{
    binding::{ObjectReference, TargetCluster},
    cluster::ResourceList,
    field::FieldError,
    traffic::TrafficEffect,
    wire::{object, wire, words},
};

/// The API group.
pub const GROUP: &str = "placement.evenkeel.io";
/// The most objects in `spec.apply`.
pub(crate) const MAX_OBJECTS: usize = 200;
/// The most entries in `spec.without.clusters`.
pub(crate) const MAX_CLUSTERS: usize = 10_000;
/// The most entries in `spec.without.domains`.
pub(crate) const MAX_DOMAINS: usize = 100;

object! {
    /// PlacementSimulation asks the scheduler what would happen under some assumptions. It is answered at once, and is never stored.
    PlacementSimulation, "placementsimulations" in "placement.evenkeel.io" / "v1alpha1", ClusterResourceScope,
    PlacementSimulationSpec, PlacementSimulationStatus
}

words! {
    /// The verdict of a simulation.
    pub enum Survival {
        /// Nothing would be missing.
        Yes = "Yes",
        /// Replicas would not run, or requests would not be answered.
        No = "No",
        /// Nothing that the caller may read would be missing, and the caller may not read everything.
        Unknown = "Unknown",
    }
}

wire! {
    /// The assumptions.
    pub struct PlacementSimulationSpec {
        /// Resource templates, propagation and override policies, and Clusters that are assumed to be created, or to replace the
        /// stored ones.
        pub apply: Vec<Value>,
        /// What is assumed to be lost.
        pub without: Losses,
        /// Whether to leave out the templates that only lose some of their copies, and get no other cluster. The verdict is the same,
        /// and comes much sooner in a large fleet. It has no effect beside `apply`.
        pub omit_unharmed: bool,
    }

    /// The parts of the fleet that stop for good.
    pub struct Losses {
        /// The names of clusters.
        pub clusters: Vec<String>,
        /// Topology domains. A cluster with nodes outside a domain loses only the nodes in it.
        pub domains: Vec<Domain>,
    }

    /// The clusters and nodes with one value of a topology key.
    pub struct Domain {
        /// `region`, `zone`, `provider`, a topology key such as `topology.kubernetes.io/zone`, or a label of Clusters. Required.
        pub key: String,
        /// The value. Required.
        pub value: String,
    }

    /// The outcome, once failover and scheduling have settled.
    pub struct PlacementSimulationStatus {
        /// The templates whose placement changes, or that lose replicas.
        pub workloads: Vec<SimulatedWorkload>,
        /// The clusters that are lost, wholly or in part.
        pub clusters: Vec<SimulatedCluster>,
        /// Whether the caller may not read everything, so that workloads or clusters may be missing.
        pub partial: bool,
        /// The GlobalEndpoints whose shares change, or whose requests would be lost.
        pub traffic: Vec<TrafficEffect>,
        /// Whether everything that runs and answers now would still do so.
        pub survives: Option<Survival>,
        /// The replicas, requests and host names that would be missing, in words.
        pub short_by: String,
        /// Why the fleet would not survive, for each workload, cluster and host name.
        pub causes: Vec<String>,
    }

    /// The effect on one template.
    pub struct SimulatedWorkload {
        /// The template.
        pub resource: ObjectReference,
        /// Its clusters and their replicas now.
        pub before: Vec<TargetCluster>,
        /// Its clusters and their replicas afterwards. A lost cluster stays here if the workload cannot leave it.
        pub after: Vec<TargetCluster>,
        /// The replicas that would not run, because they stay in a lost cluster or find no capacity. If only clusters are lost or
        /// changed, replicas that have no cluster today do not count.
        pub unplaced_replicas: i64,
        /// The requests of those replicas.
        pub unplaced_requests: ResourceList,
        /// Why the template would not be placed as its policy asks, in CamelCase. It is unset if it would be.
        pub reason: String,
        /// The same in words.
        pub message: String,
        /// Whether only a user can end the move's wait, so that a forced drain would wait too.
        pub needs_user: bool,
    }

    /// The effect on one cluster.
    pub struct SimulatedCluster {
        /// The name of the cluster.
        pub name: String,
        /// Whether the whole cluster is lost, as opposed to some of its nodes.
        pub lost: bool,
        /// By how much the requests of the cluster's pods exceed its remaining nodes.
        pub shortfall: ResourceList,
    }
}

impl SimulatedWorkload {
    /// Returns the replicas that a cluster has afterwards, if it has the template. `after` has to be sorted by name.
    pub fn replicas_after(&self, cluster: &str) -> Option<i32> {
        let found = self
            .after
            .binary_search_by(|target| target.name.as_str().cmp(cluster));
        Some(self.after[found.ok()?].replicas)
    }
}

/// Validates the objects of a `spec.apply`.
pub fn validate_objects(objects: &[Value]) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (i, object) in objects.iter().enumerate() {
        for (field, value) in [
            ("apiVersion", &object["apiVersion"]),
            ("kind", &object["kind"]),
            ("metadata.name", &object["metadata"]["name"]),
        ] {
            if value.as_str().is_none_or(str::is_empty) {
                errors.push(FieldError::required(format!("spec.apply[{i}].{field}"), ""));
            }
        }
    }
    errors
}

/// Validates the spec of a PlacementSimulation.
pub fn validate(spec: &PlacementSimulationSpec) -> Vec<FieldError> {
    let Losses { clusters, domains } = &spec.without;
    let lists = [
        ("spec.apply", spec.apply.len(), MAX_OBJECTS),
        ("spec.without.clusters", clusters.len(), MAX_CLUSTERS),
        ("spec.without.domains", domains.len(), MAX_DOMAINS),
    ];
    if let Some((path, length, most)) = lists.into_iter().find(|(_, length, most)| length > most) {
        return vec![FieldError::too_many(path, length, most)];
    }
    let mut errors = Vec::new();
    if lists.iter().all(|(_, length, _)| *length == 0) {
        errors.push(FieldError::required(
            "spec",
            "set apply, without.clusters or without.domains",
        ));
    }
    errors.extend(validate_objects(&spec.apply));
    for (i, domain) in domains.iter().enumerate() {
        for (field, _) in [("key", &domain.key), ("value", &domain.value)]
            .iter()
            .filter(|(_, value)| value.is_empty())
        {
            errors.push(FieldError::required(
                format!("spec.without.domains[{i}].{field}"),
                "",
            ));
        }
    }
    errors
}
