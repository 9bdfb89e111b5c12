//! `work.karmada.io/v1alpha1` Work: manifests for one member, in that member's namespace, applied by its agent.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::Value;

use crate::{
    condition, well_known,
    wire::{object, wire, words},
};

object! {
    /// Manifests for one member, and what became of them.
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
    /// How a resource in a member is doing.
    pub enum Health {
        /// As wanted.
        Healthy = "Healthy",
        /// Not as wanted.
        Unhealthy = "Unhealthy",
        /// Not known.
        Unknown = "Unknown",
    }
}

wire! {
    /// What is to be applied.
    pub struct WorkSpec {
        /// The manifests.
        pub workload: WorkloadTemplate,
        /// Hold: what is in the member stays as it is.
        pub suspend_dispatching: bool,
        /// Deleting the Work leaves the resources in the member.
        pub preserve_resources_on_deletion: bool,
    }

    /// A list of objects as they are.
    pub struct WorkloadTemplate {
        /// Whole objects, in the order in which they are applied.
        pub manifests: Vec<Value>,
    }

    /// What the agent observed.
    pub struct WorkStatus {
        /// `Applied`, `Dispatching`.
        pub conditions: Vec<Condition>,
        /// One per manifest.
        pub manifest_statuses: Vec<ManifestStatus>,
        /// Where the pods of the first manifest are, by name of the cell; reported where the Work asks for it.
        pub cells: Vec<CellPods>,
    }

    /// Pods of a workload in one cell of its member.
    pub struct CellPods {
        /// As the ClusterTopology names it.
        pub cell: String,
        /// How many are on its nodes; those that end are not counted.
        pub pods: i32,
    }

    /// The state of one manifest in the member.
    pub struct ManifestStatus {
        /// Which one.
        pub identifier: ResourceIdentifier,
        /// The `status` of the object in the member.
        pub status: Option<Value>,
        /// How it is doing.
        pub health: Option<Health>,
    }

    /// Names a manifest of a Work.
    pub struct ResourceIdentifier {
        /// Its index in `spec.workload.manifests`.
        pub ordinal: i32,
        /// The API group, empty for core.
        pub group: String,
        /// The version.
        pub version: String,
        /// The kind.
        pub kind: String,
        /// The plural.
        pub resource: String,
        /// Empty for cluster-scoped objects.
        pub namespace: String,
        /// The name.
        pub name: String,
    }
}
