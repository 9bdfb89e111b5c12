//! PlacementRestriction (`policy.evenkeel.io/v1alpha1`): where the objects of some namespaces may be placed.

use k8s_openapi::{api::core::v1::Toleration, apimachinery::pkg::apis::meta::v1::LabelSelector};

use crate::{
    placement::ClusterAffinity,
    wire::{object, wire},
};

object! {
    /// PlacementRestriction limits the placement of the objects in some namespaces. All restrictions that match apply.
    PlacementRestriction, "placementrestrictions" in "policy.evenkeel.io" / "v1alpha1", ClusterResourceScope,
    PlacementRestrictionSpec
}

wire! {
    /// The namespaces that are restricted, and what they are allowed.
    pub struct PlacementRestrictionSpec {
        /// Selects namespaces by their labels. If unset or empty, all namespaces are selected.
        pub namespace_selector: Option<LabelSelector>,
        /// The clusters in which the namespaces may place objects. If unset, all clusters are allowed.
        pub cluster_affinity: Option<ClusterAffinity>,
        /// The cluster taints that policies may tolerate. If empty, only the not-ready and unreachable taints are allowed.
        pub allowed_tolerations: Vec<Toleration>,
        /// Whether objects that already exist in a member may be adopted with `conflictResolution: Overwrite`. Defaults to false.
        pub allow_overwrite: bool,
        /// The PriorityClasses that `schedulePriority` may name. With `--preemption`, a PropagationPolicy needs its class listed here.
        pub allowed_priority_classes: Option<Vec<String>>,
    }
}
