//! Placement explanations (`placement.evenkeel.io/v1alpha1`): read-only virtual resources that explain a scheduling result.
//! They are computed on each read.

use crate::{
    binding::ObjectReference,
    wire::{object, wire},
    work::Health,
};

object! {
    /// PlacementExplanation shows why each cluster was or was not selected for a workload. It is computed on each read.
    PlacementExplanation, "placementexplanations" in "placement.evenkeel.io" / "v1alpha1", NamespaceResourceScope,
    ExplanationSpec, ExplanationStatus
}

object! {
    /// ClusterPlacementExplanation shows why each cluster was or was not selected for a cluster-scoped resource.
    ClusterPlacementExplanation, "clusterplacementexplanations" in "placement.evenkeel.io" / "v1alpha1",
    ClusterResourceScope, ExplanationSpec, ExplanationStatus
}

wire! {
    /// The resource template whose placement is explained.
    pub struct ExplanationSpec {
        /// A reference to the resource template.
        pub resource: ObjectReference,
        /// The policy that claimed the template: `namespace/name`, or only the name for a ClusterPropagationPolicy.
        pub policy: String,
        /// The desired number of replicas of the resource template.
        pub replicas: i32,
    }

    /// The result that the scheduler would produce now, with its reasons.
    pub struct ExplanationStatus {
        /// Whether the workload can be scheduled as its policy requires.
        pub scheduled: Option<bool>,
        /// The CamelCase reason for the result, as in the binding's `Scheduled` condition.
        pub reason: String,
        /// A human-readable summary of the result and of why other clusters were not selected.
        pub summary: String,
        /// The total number of clusters in the fleet.
        pub fleet: i64,
        /// The clusters that the workload is scheduled to, runs in, or is being evicted from.
        pub clusters: Vec<ClusterExplanation>,
        /// All other clusters, grouped by the reason that they were not selected.
        pub others: Vec<ClusterGroup>,
        /// The `clusterAffinities` terms that were tried and rejected before the final one.
        pub tried: Vec<TermExplanation>,
        /// The state of each topology spread constraint.
        pub constraints: Vec<SpreadExplanation>,
    }

    /// A cluster that runs the workload or is selected for it.
    pub struct ClusterExplanation {
        /// The name of the cluster.
        pub name: String,
        /// The number of replicas assigned to the cluster.
        pub replicas: i64,
        /// The number of replicas that the cluster reports.
        pub running: Option<i64>,
        /// The available replicas that the cluster has last reported.
        pub ready: Option<i64>,
        /// The health of the workload in the cluster: `Healthy`, `Unhealthy` or `Unknown`.
        pub health: Option<Health>,
        /// The cluster's capacity in replicas, including those that it already runs. Omitted if capacity is not considered.
        pub room: Option<i64>,
        /// Why the cluster was selected, or why the workload is leaving it.
        pub reason: String,
    }

    /// Clusters that were not selected for the same reason.
    pub struct ClusterGroup {
        /// Why these clusters were not selected.
        pub reason: String,
        /// The number of clusters in the group.
        pub count: i64,
        /// The names of the clusters. The list is truncated for large groups.
        pub names: Vec<String>,
    }

    /// A `clusterAffinities` term that could not be satisfied.
    pub struct TermExplanation {
        /// The `affinityName` of the term.
        pub name: String,
        /// Why the term could not be satisfied.
        pub reason: String,
        /// All clusters, grouped by their result under this term.
        pub clusters: Vec<ClusterGroup>,
    }

    /// The state of one topology spread constraint across the fleet.
    pub struct SpreadExplanation {
        /// The key of the node label whose values are the topology domains.
        pub topology_key: String,
        /// The constraint's `whenUnsatisfiable`: `DoNotSchedule` or `ScheduleAnyway`.
        pub when_unsatisfiable: String,
        /// The maximum permitted skew.
        pub max_skew: i64,
        /// The minimum number of eligible domains. With fewer domains, the global minimum counts as 0.
        pub min_domains: i64,
        /// The skew of the scheduling result.
        pub planned: Skew,
        /// The skew of the pods that the clusters report.
        pub actual: Skew,
        /// The replica counts of each domain, sorted by label value.
        pub domains: Vec<DomainExplanation>,
    }

    /// The skew of a distribution of replicas over topology domains.
    pub struct Skew {
        /// The smallest replica count of any eligible domain, or 0 if there are fewer domains than `minDomains`.
        pub minimum: i64,
        /// The largest replica count of any domain, minus `minimum`.
        pub skew: i64,
    }

    /// One topology domain.
    pub struct DomainExplanation {
        /// The value of the topology label.
        pub value: String,
        /// The number of replicas that the scheduling result puts in the domain.
        pub planned: i64,
        /// The number of replicas that the clusters report in the domain.
        pub actual: i64,
        /// Whether the domain is eligible, and so counts towards the global minimum.
        pub counted: bool,
    }
}
