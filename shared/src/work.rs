//! Work (`work.karmada.io/v1alpha1`): the manifests for one member cluster, stored in its execution namespace.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::Value;

use crate::{
    condition, well_known,
    wire::{object, wire, words},
};

object! {
    /// Work holds the manifests to apply to one member cluster, and their status in that cluster.
    Work, "works" in "work.karmada.io" / "v1alpha1", NamespaceResourceScope, WorkSpec, WorkStatus
}

impl Work {
    /// Returns a condition unless it describes an earlier generation of the Work. A condition without `observedGeneration`
    /// counts as current, because Karmada's agent and older Evenkeel agents do not set the field.
    pub fn current_condition(&self, type_: &str) -> Option<&Condition> {
        let found = condition::find(&self.status.as_ref()?.conditions, type_)?;
        let observed = found.observed_generation;
        (observed.is_none() || observed == self.metadata.generation).then_some(found)
    }

    /// Returns whether the agent has applied the current generation of the Work.
    pub fn is_applied(&self) -> bool {
        self.current_condition(well_known::APPLIED)
            .is_some_and(|applied| applied.status == "True")
    }
}

words! {
    /// The health of a resource in a member cluster.
    pub enum Health {
        /// The resource has reached its desired state.
        Healthy = "Healthy",
        /// The resource has not reached its desired state.
        Unhealthy = "Unhealthy",
        /// The health could not be determined.
        Unknown = "Unknown",
    }
}

wire! {
    /// The manifests to apply, and how to apply them.
    pub struct WorkSpec {
        /// The objects to apply to the member cluster.
        pub workload: WorkloadTemplate,
        /// If true, changes are not applied, and the objects in the member cluster stay as they are.
        pub suspend_dispatching: bool,
        /// Whether the objects stay in the member cluster when the Work is deleted.
        pub preserve_resources_on_deletion: bool,
    }

    /// The objects to apply to a member cluster.
    pub struct WorkloadTemplate {
        /// The complete manifests, in the order in which they are applied.
        pub manifests: Vec<Value>,
    }

    /// The status of the manifests in the member cluster.
    pub struct WorkStatus {
        /// The conditions of the Work, including `Applied`, `Dispatching` and `Degraded`.
        pub conditions: Vec<Condition>,
        /// The status of each manifest.
        pub manifest_statuses: Vec<ManifestStatus>,
        /// The first manifest's pods per ClusterTopology cell, if the `topology.evenkeel.io/report-cells` annotation is set.
        pub cells: Vec<CellPods>,
    }

    /// The number of a workload's pods in one cell of a member cluster.
    pub struct CellPods {
        /// The name of the cell in the cluster's ClusterTopology.
        pub cell: String,
        /// The number of pods on the cell's nodes, excluding terminating pods.
        pub pods: i32,
    }

    /// The status of one manifest in the member cluster.
    pub struct ManifestStatus {
        /// The manifest that this status belongs to.
        pub identifier: ResourceIdentifier,
        /// The `status` of the object in the member cluster.
        pub status: Option<Value>,
        /// The health of the object: `Healthy`, `Unhealthy` or `Unknown`.
        pub health: Option<Health>,
        /// What the agent last saw of the object. It differs from the manifest until that is applied.
        pub observed: Option<ObservedContent>,
    }

    /// The version of an object in a member cluster.
    pub struct ObservedContent {
        /// The images of its containers.
        pub images: Vec<String>,
        /// The generation of the template that it was rendered from.
        pub template_generation: Option<i64>,
        /// The digest of the staged revision that was last applied to it.
        pub revision_digest: String,
        /// The pods that a custom resource asks for, by pod set. An autoscaler in the member may have raised them.
        pub pods: BTreeMap<String, i32>,
    }

    /// Identifies a manifest of a Work.
    pub struct ResourceIdentifier {
        /// The index of the manifest in `spec.workload.manifests`.
        pub ordinal: i32,
        /// The API group of the object. Empty for the core group.
        pub group: String,
        /// The API version of the object.
        pub version: String,
        /// The kind of the object.
        pub kind: String,
        /// The plural resource name, such as `deployments`.
        pub resource: String,
        /// The namespace of the object. Empty if it is cluster-scoped.
        pub namespace: String,
        /// The name of the object.
        pub name: String,
    }
}
