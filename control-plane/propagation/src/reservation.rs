//! The capacity that a binding reserves until its clusters report it as used.

use evenkeel_placement::reservations::{ClusterReplicas, WorkloadPlacement};
use evenkeel_shared::binding::ResourceBinding;

use crate::status;

/// Calls `record` with the replicas and requirements for which a binding reserves capacity.
pub fn with_placement<T>(
    binding: &ResourceBinding,
    record: impl FnOnce(&WorkloadPlacement<'_>) -> T,
) -> T {
    let spec = &binding.spec;
    let created = binding.status.as_ref();
    let created = created.map(|status| status::created_replicas(&spec.resource.kind, status));
    let created = created.unwrap_or_default();
    let copies: Vec<ClusterReplicas<'_>> = spec
        .clusters
        .iter()
        .map(|target| {
            let replicas = i64::from(target.replicas);
            let seen = created.get(target.name.as_str());
            ClusterReplicas {
                cluster: &target.name,
                replicas,
                // An object that reports no replica count is assumed to have all of its replicas.
                seen: seen.map_or(0, |seen| seen.unwrap_or(replicas)),
            }
        })
        .collect();
    record(&WorkloadPlacement {
        namespace: binding.namespace(),
        groups: spec.workload_affinity_groups.as_ref(),
        requirements: spec.replica_requirements.as_ref(),
        copies: &copies,
    })
}
