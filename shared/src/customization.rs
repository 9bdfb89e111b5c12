//! ResourceInterpreterCustomization (`config.karmada.io/v1alpha1`): Lua scripts that say what a kind means.

use crate::wire::{object, wire};

object! {
    /// ResourceInterpreterCustomization holds Lua scripts that interpret the objects of one kind. They replace the built-in rules.
    ResourceInterpreterCustomization, "resourceinterpretercustomizations" in "config.karmada.io" / "v1alpha1",
    ClusterResourceScope, CustomizationSpec
}

wire! {
    /// The kind to interpret, and its scripts.
    pub struct CustomizationSpec {
        /// The kind that the scripts interpret.
        pub target: CustomizationTarget,
        /// One script for each operation that is customized.
        pub customizations: CustomizationRules,
    }

    /// A kind in one version.
    pub struct CustomizationTarget {
        /// The API group and version in which the objects are stored, such as `apps.kruise.io/v1alpha1`. Required.
        pub api_version: String,
        /// The kind, such as `CloneSet`. Required.
        pub kind: String,
    }

    /// The scripts of a kind. Each defines one global function.
    pub struct CustomizationRules {
        /// `Retain(desired, observed)` returns the manifest to apply, with the values that the member cluster controls.
        pub retention: Option<LuaRule>,
        /// `GetReplicas(object)` returns the number of replicas and the requirements of one replica.
        pub replica_resource: Option<LuaRule>,
        /// `GetComponents(object)` returns the name, replicas and requirements of each pod template.
        pub component_resource: Option<LuaRule>,
        /// `ReviseReplica(object, replicas)` returns the object with another number of replicas.
        pub replica_revision: Option<LuaRule>,
        /// `ReflectStatus(observed)` returns the status that the agent reports.
        pub status_reflection: Option<LuaRule>,
        /// `AggregateStatus(object, items)` returns the resource template with the status of all member clusters.
        pub status_aggregation: Option<LuaRule>,
        /// `InterpretHealth(observed)` returns whether the object in a member cluster is healthy.
        pub health_interpretation: Option<LuaRule>,
        /// `InterpretJobPhase(observed)` makes the kind a job, and returns `Waiting`, `Running`, `Succeeded` or `Failed`. Karmada does not have
        /// this field.
        pub job_phase_interpretation: Option<LuaRule>,
        /// `GetDependencies(object)` returns the objects that `propagateDeps` propagates with the object.
        pub dependency_interpretation: Option<LuaRule>,
    }

    /// One script.
    pub struct LuaRule {
        /// The script, in Lua 5.1. Required.
        pub lua_script: String,
    }
}
