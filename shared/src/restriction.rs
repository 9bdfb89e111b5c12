//! PlacementRestriction (`policy.evenkeel.io/v1alpha1`): where the objects of some namespaces may be placed.

use k8s_openapi::{api::core::v1::Toleration, apimachinery::pkg::apis::meta::v1::LabelSelector};

use crate::{
    placement::ClusterAffinity,
    wire::{object, wire},
};

/// The label of a Namespace that sets its Pod Security level.
pub const POD_SECURITY_LABEL: &str = "pod-security.kubernetes.io/enforce";
/// On the manifest of a restricted Namespace: the agent holds workloads while the member's level is weaker than the manifest's.
pub const CONFINED_ANNOTATION: &str = "policy.evenkeel.io/confined";

pub const PRIVILEGED: &str = "privileged";
pub const BASELINE: &str = "baseline";
/// The levels of Pod Security, the weakest first.
pub const POD_SECURITY_LEVELS: [&str; 3] = [PRIVILEGED, BASELINE, "restricted"];

/// Returns the rank of a Pod Security level. A namespace without one admits every pod.
pub fn strictness(level: &str) -> usize {
    let rank = POD_SECURITY_LEVELS.iter().position(|known| *known == level);
    rank.unwrap_or_default()
}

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
        /// The Pod Security level in the members of a namespace that has no label for that: `baseline`, the default, or `restricted`.
        /// With `privileged`, the level is left to the members.
        pub pod_security: String,
    }
}
