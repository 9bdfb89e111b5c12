//! The placement rules of a propagation policy: cluster selection, spread constraints and replica division.

use k8s_openapi::{
    api::core::v1::{NodeSelectorRequirement, Toleration, TopologySpreadConstraint},
    apimachinery::pkg::apis::meta::v1::LabelSelector,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    openapi::{Shape, with_description},
    wire::{Absent, wire, words},
};

words! {
    /// The cluster field by which a spread constraint groups clusters.
    pub enum SpreadField {
        /// Each cluster is its own group.
        Cluster = "cluster",
        /// Clusters are grouped by region.
        Region = "region",
        /// Clusters are grouped by zone.
        Zone = "zone",
        /// Clusters are grouped by provider.
        Provider = "provider",
    }

    /// How replicas are assigned to the selected clusters.
    pub enum ReplicaSchedulingType {
        /// Every cluster runs the full number of replicas.
        Duplicated = "Duplicated",
        /// The replicas are divided among the clusters.
        Divided = "Divided",
    }

    /// How replicas are divided.
    pub enum ReplicaDivisionPreference {
        /// The replicas are packed into as few clusters as possible.
        Aggregated = "Aggregated",
        /// The replicas are divided by weight.
        Weighted = "Weighted",
    }

    /// The source of dynamic weights.
    pub enum DynamicWeightFactor {
        /// The number of replicas that a cluster has capacity for.
        AvailableReplicas = "AvailableReplicas",
    }

    /// Whether running replicas are moved when the actual skew exceeds `maxSkew`.
    pub enum Rebalance {
        /// Replicas are never moved to reduce the skew.
        Never = "Never",
        /// Replicas are moved after a topology spread constraint has been violated for some time. This is the default.
        OnViolation = "OnViolation",
    }
}

wire! {
    /// The rules that select clusters for a resource template and divide its replicas.
    pub struct Placement {
        /// The candidate clusters. If unset, all clusters are candidates. Cannot be set together with `clusterAffinities`.
        pub cluster_affinity: Option<ClusterAffinity>,
        /// Named groups of candidate clusters in order of preference. The scheduler uses the first group that fits.
        pub cluster_affinities: Vec<ClusterAffinityTerm>,
        /// The cluster taints that the resources tolerate.
        pub cluster_tolerations: Vec<Toleration>,
        /// The minimum and maximum number of clusters, regions, zones or providers to spread over.
        pub spread_constraints: Vec<SpreadConstraint>,
        /// How replicas are assigned. If neither this nor a topology spread is set, every cluster runs all replicas.
        pub replica_scheduling: Option<ReplicaSchedulingStrategy>,
        /// Schedules the workload to the same clusters as, or different clusters than, other workloads.
        pub workload_affinity: Option<WorkloadAffinity>,
        /// Pod topology spread constraints, as in a pod spec, but evaluated over the nodes of all clusters.
        pub topology_spread_constraints: Vec<TopologySpreadConstraint>,
        /// If true, the pod template's own `topologySpreadConstraints` are also evaluated over all clusters.
        pub inherit_topology_spread_constraints: bool,
        /// Whether running replicas are moved to restore the topology spread: `OnViolation` (default) or `Never`.
        pub rebalance: Option<Rebalance>,
    }

    /// Selects the clusters that match every field that is set and are not listed in `exclude`.
    pub struct ClusterAffinity {
        /// Selects clusters by their labels.
        pub label_selector: Option<LabelSelector>,
        /// Selects clusters by `provider`, `region` or `zone`.
        pub field_selector: Option<FieldSelector>,
        /// Selects clusters by name. If empty, any name matches.
        pub cluster_names: Vec<String>,
        /// The names of clusters that are never selected.
        pub exclude: Vec<String>,
    }

    /// Selects clusters by `provider`, `region` or `zone`.
    pub struct FieldSelector {
        /// Requirements that must all be met. The keys are `provider`, `region` and `zone`, the operators `In` and `NotIn`.
        pub match_expressions: Vec<NodeSelectorRequirement>,
    }

    /// Limits the number of cluster groups that a resource template is spread over.
    pub struct SpreadConstraint {
        /// The field to group clusters by: `cluster` (default without `spreadByLabel`), `region`, `zone` or `provider`.
        pub spread_by_field: Option<SpreadField>,
        /// The key of a cluster label to group clusters by. Cannot be set together with `spreadByField`.
        pub spread_by_label: String,
        /// The maximum number of groups to select. If unset or 0, there is no limit.
        pub max_groups: Option<i64>,
        /// The minimum number of groups to select. Defaults to 1.
        pub min_groups: Option<i64>,
    }

    /// How replicas are assigned to the selected clusters.
    pub struct ReplicaSchedulingStrategy {
        /// `Divided` (default) splits the replicas among the clusters. `Duplicated` runs all replicas in every cluster.
        pub replica_scheduling_type: Option<ReplicaSchedulingType>,
        /// How `Divided` splits replicas: `Weighted` (default) by weight, or `Aggregated` into as few clusters as possible.
        pub replica_division_preference: Option<ReplicaDivisionPreference>,
        /// The cluster weights for `Weighted`.
        pub weight_preference: Option<ClusterPreferences>,
    }

    /// The cluster weights for dividing replicas.
    pub struct ClusterPreferences {
        /// Fixed weights for groups of clusters. Ignored if `dynamicWeight` is set.
        pub static_weight_list: Vec<StaticClusterWeight>,
        /// With `AvailableReplicas`, each cluster is weighted by the number of replicas that it has capacity for.
        pub dynamic_weight: Option<DynamicWeightFactor>,
    }

    /// A fixed weight for a group of clusters.
    pub struct StaticClusterWeight {
        /// The clusters that get this weight.
        pub target_cluster: ClusterAffinity,
        /// The relative weight of each selected cluster. It must be at least 1.
        pub weight: i64,
    }

    /// Affinity and anti-affinity to other workloads.
    pub struct WorkloadAffinity {
        /// Schedules the workload to the same clusters as workloads that have the same value for a label.
        pub affinity: Option<WorkloadAffinityTerm>,
        /// Schedules the workload to different clusters than workloads that have the same value for a label.
        pub anti_affinity: Option<WorkloadAffinityTerm>,
    }

    /// Groups workloads by a label of their resource templates.
    pub struct WorkloadAffinityTerm {
        /// The label key. Resource templates with the same value for it form a group.
        pub group_by_label_key: String,
    }
}

/// A named group of candidate clusters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterAffinityTerm {
    /// The name of the group: 1 to 32 characters, unique in the policy.
    pub affinity_name: String,
    /// The clusters in the group.
    #[serde(flatten)]
    pub affinity: ClusterAffinity,
    /// Further groups, in order, for the replicas that do not fit in this one.
    #[serde(
        skip_serializing_if = "Absent::absent",
        deserialize_with = "crate::wire::null_as_default"
    )]
    pub overflow_affinities: Vec<OverflowAffinityTerm>,
}

/// A named group of clusters for the replicas that do not fit in the primary group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OverflowAffinityTerm {
    /// The name of the group: 1 to 32 characters, unique in the term.
    pub affinity_name: String,
    /// The clusters in the group.
    #[serde(flatten)]
    pub affinity: ClusterAffinity,
}

/// Returns the schema of a cluster affinity with an `affinityName`.
fn named_affinity_schema(description: &str) -> Value {
    let mut shape = with_description(ClusterAffinity::shape(), description);
    shape["properties"]["affinityName"] = with_description(
        String::shape(),
        "The unique name of this group of clusters, 1 to 32 characters.",
    );
    shape
}

impl Shape for OverflowAffinityTerm {
    fn shape() -> Value {
        named_affinity_schema(
            "A group of clusters for replicas that do not fit in the primary group.",
        )
    }
}

impl Shape for ClusterAffinityTerm {
    fn shape() -> Value {
        let mut shape = named_affinity_schema("A named group of candidate clusters.");
        shape["properties"]["overflowAffinities"] = with_description(
            Vec::<OverflowAffinityTerm>::shape(),
            "Further groups, in order, for the replicas that do not fit in this one.",
        );
        shape
    }
}
