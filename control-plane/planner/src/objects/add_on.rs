//! An *add-on* is what a ClusterPropagationPolicy duplicates to every cluster that it selects.
//!
//! No other cluster could take its place, and the cluster's workloads may need it to their end. So it gets tolerations, like the pods of
//! a DaemonSet, and all other rules follow from those.

use evenkeel_shared::{
    binding::ResourceBinding,
    moves::TAINT_OUT_OF_SERVICE,
    placement::Placement,
    well_known::{
        NO_EXECUTE, TAINT_DRAIN, TAINT_NOT_READY, TAINT_UNREACHABLE, TAINT_UNSCHEDULABLE,
    },
};
use k8s_openapi::api::core::v1::Toleration;

use super::binding;

/// On the binding of an add-on. Like the binding's placement, it outlives the policy.
pub(crate) const ANNOTATION: &str = "placement.evenkeel.io/add-on";

/// Returns whether a placement gives all replicas to each cluster that its affinity selects.
pub fn duplicates_everywhere(placement: &Placement) -> bool {
    !binding::divides(placement)
        && !placement.inherit_topology_spread_constraints
        && placement.spread_constraints.is_empty()
        && placement.cluster_affinities.is_empty()
        && placement.workload_affinity.is_none()
}

/// Returns whether the templates of a policy are add-ons. The namespace of a ClusterPropagationPolicy is empty.
pub(crate) fn is_policy_for(namespace: &str, placement: &Placement) -> bool {
    namespace.is_empty() && duplicates_everywhere(placement)
}

pub fn is_add_on(binding: &ResourceBinding) -> bool {
    binding::annotation(binding, ANNOTATION).is_some()
}

/// Appends the tolerations of an add-on. The first toleration of a taint counts, so the policy's own still win.
///
/// A cluster that is not Ready also has a `NoSchedule` taint, which keeps a new add-on away until it returns. Helm would wait for it.
pub(crate) fn tolerate(tolerations: &mut Vec<Toleration>) {
    for (key, effect) in [
        (TAINT_UNSCHEDULABLE, None),
        (TAINT_DRAIN, None),
        (TAINT_OUT_OF_SERVICE, None),
        (TAINT_NOT_READY, Some(NO_EXECUTE)),
        (TAINT_UNREACHABLE, Some(NO_EXECUTE)),
    ] {
        let toleration = Toleration {
            key: Some(key.to_owned()),
            operator: Some("Exists".to_owned()),
            effect: effect.map(str::to_owned),
            ..Toleration::default()
        };
        if !tolerations.contains(&toleration) {
            tolerations.push(toleration);
        }
    }
}
