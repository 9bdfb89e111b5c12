//! FederatedResourceQuota (`policy.karmada.io/v1alpha1`): limits on what a namespace requests in the whole fleet.

use crate::{
    cluster::ResourceList,
    wire::{object, wire},
};

object! {
    /// FederatedResourceQuota limits the resources that the workloads of its namespace request in all clusters together.
    FederatedResourceQuota, "federatedresourcequotas" in "policy.karmada.io" / "v1alpha1", NamespaceResourceScope,
    FederatedResourceQuotaSpec, FederatedResourceQuotaStatus
}

wire! {
    /// The limits of a namespace.
    pub struct FederatedResourceQuotaSpec {
        /// The limits over all clusters, such as `cpu`, `memory` and `pods`. Required.
        pub overall: ResourceList,
        /// Limits for single clusters. Each becomes a ResourceQuota of the same name in that cluster.
        pub static_assignments: Vec<StaticClusterAssignment>,
    }

    /// The limits in one cluster.
    pub struct StaticClusterAssignment {
        /// The name of the cluster. Required.
        pub cluster_name: String,
        /// The limits. They may name only resources of `overall`, and all assignments together may not exceed it.
        pub hard: ResourceList,
    }

    /// The enforced limits and the current usage.
    pub struct FederatedResourceQuotaStatus {
        /// The limits over all clusters.
        pub overall: ResourceList,
        /// The requests of the replicas that are scheduled in all clusters.
        pub overall_used: ResourceList,
        /// The status of the ResourceQuota in each cluster of `staticAssignments`.
        pub aggregated_status: Vec<ClusterQuotaStatus>,
    }

    /// The status of the ResourceQuota in one cluster.
    pub struct ClusterQuotaStatus {
        /// The name of the cluster.
        pub cluster_name: String,
        /// The limits that the cluster enforces. Empty until the cluster has reported them.
        pub hard: ResourceList,
        /// The usage that the cluster reports.
        pub used: ResourceList,
    }
}

/// Returns the name under which pods request a quota's resource, or `None` if they do not, as for
/// `limits.cpu` or `count/secrets`.
pub fn requested_resource(name: &str) -> Option<&str> {
    let name = match name {
        "count/pods" => "pods",
        name => name.strip_prefix("requests.").unwrap_or(name),
    };
    let is_extended = name.contains('/')
        && !name.starts_with("count/")
        && !name.starts_with("limits.")
        && !name.contains(".storageclass.storage.k8s.io/");
    let is_native = ["cpu", "memory", "ephemeral-storage", "pods"].contains(&name)
        || name.starts_with("hugepages-");
    (is_native || is_extended).then_some(name)
}

/// Returns the name under which a FederatedResourceQuota's resource is counted, or `None` if it is not.
pub fn counted_resource(name: &str) -> Option<&str> {
    match name.strip_prefix(LIMITS_PREFIX) {
        Some(limited) => requested_resource(limited).and(Some(name)),
        None => requested_resource(name),
    }
}

/// Precedes the name of a resource in a quota on the limits of pods.
pub const LIMITS_PREFIX: &str = "limits.";
