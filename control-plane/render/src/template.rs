//! Extracts the fields of a resource template that propagation uses.

use std::collections::BTreeMap;

use evenkeel_interpreter::{
    Interpreter, builtin,
    script::{Operation, ScriptError},
};
pub use evenkeel_placement::claim::is_template_kind;
use evenkeel_placement::{claim::Template, decision::cells::PodTemplateInfo};
use evenkeel_shared::binding::{Component, ReplicaRequirements};
use serde_json::Value;

/// The identity, labels and scheduling inputs of a resource template.
#[derive(Clone, Debug, PartialEq)]
pub struct TemplateInfo {
    pub api_version: String,
    pub kind: String,
    /// Empty for a cluster-scoped template.
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub generation: i64,
    pub resource_version: String,
    pub labels: BTreeMap<String, String>,
    pub terminating: bool,
    /// Whether it is a role binding for a user or a group.
    pub binds_people: bool,
    /// The desired replicas, or `None` for a kind without replicas.
    pub replicas: Option<i32>,
    /// The requests and node constraints of one replica.
    pub requirements: Option<ReplicaRequirements>,
    /// The pod labels and constraints that topology spreading uses.
    pub pod: Option<PodTemplateInfo>,
    /// The sets of pods of a workload that is not placed by its replicas.
    pub components: Vec<Component>,
    /// Whether it runs until it ends.
    pub is_job: bool,
    /// Whether it is a job that only works with all its pods in one cluster.
    pub is_whole_job: bool,
    /// The failure of a script. The workload then stays as and where it is.
    pub error: Option<ScriptError>,
}

/// Returns the subjects of a RoleBinding that are no service accounts.
pub fn people(object: &Value) -> impl Iterator<Item = &Value> {
    let mut subjects = &Value::Null;
    if builtin::kind(object) == Some("RoleBinding") {
        subjects = &object["subjects"];
    }
    subjects.as_array().into_iter().flatten().filter(|subject| {
        let name = subject["name"].as_str().unwrap_or_default();
        // Accounts have a user name too, and their groups start alike.
        subject["kind"] != "ServiceAccount" && !name.starts_with("system:serviceaccount")
    })
}

impl TemplateInfo {
    /// Reads a template with its scheduling inputs.
    pub fn interpreted(
        object: &Value,
        interpreter: &Interpreter,
        propagates_dependencies: bool,
    ) -> Self {
        let mut info = Self::of(object);
        info.error = info
            .interpret(object, interpreter, propagates_dependencies)
            .err();
        info
    }

    fn interpret(
        &mut self,
        object: &Value,
        interpreter: &Interpreter,
        propagates_dependencies: bool,
    ) -> Result<(), ScriptError> {
        self.is_job = interpreter.is_job(object);
        self.is_whole_job = interpreter.is_whole_job(object);
        if let Some(replicas) = interpreter.replicas(object)? {
            (self.replicas, self.requirements) = (Some(replicas.count), replicas.requirements);
            self.pod = pod(object);
            // Replicas must not be moved by a script that will fail to set them.
            if interpreter.has_script(Operation::ReviseReplica) {
                interpreter.revise_replicas(&mut object.clone(), replicas.count)?;
            }
        }
        self.components = interpreter.components(object)?;
        if propagates_dependencies && interpreter.has_script(Operation::GetDependencies) {
            interpreter.dependencies(object)?;
        }
        Ok(())
    }

    /// Reads the identity and the labels of a template.
    pub fn of(object: &Value) -> Self {
        let text = |pointer: &str| {
            object
                .pointer(pointer)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        let labels = object
            .pointer("/metadata/labels")
            .and_then(Value::as_object)
            .into_iter()
            .flatten()
            .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
            .collect();
        Self {
            api_version: text("/apiVersion"),
            kind: text("/kind"),
            namespace: text("/metadata/namespace"),
            name: text("/metadata/name"),
            uid: text("/metadata/uid"),
            generation: object
                .pointer("/metadata/generation")
                .and_then(Value::as_i64)
                .unwrap_or_default(),
            resource_version: text("/metadata/resourceVersion"),
            labels,
            terminating: object.pointer("/metadata/deletionTimestamp").is_some(),
            binds_people: people(object).next().is_some(),
            replicas: None,
            requirements: None,
            pod: None,
            components: Vec::new(),
            is_job: false,
            is_whole_job: false,
            error: None,
        }
    }

    /// Returns the fields that resource selectors match.
    pub fn selectable(&self) -> Template<'_> {
        Template {
            api_version: &self.api_version,
            kind: &self.kind,
            namespace: &self.namespace,
            name: &self.name,
            labels: &self.labels,
        }
    }
}

/// Returns the pod labels and constraints that topology spreading uses.
pub fn pod(object: &Value) -> Option<PodTemplateInfo> {
    fn read<T: serde::de::DeserializeOwned + Default>(pod: &Value, pointer: &str) -> T {
        pod.pointer(pointer)
            .and_then(|value| T::deserialize(value).ok())
            .unwrap_or_default()
    }
    let pod = Interpreter::pod_template(object)?;
    Some(PodTemplateInfo {
        labels: read(pod, "/metadata/labels"),
        constraints: read(pod, "/spec/topologySpreadConstraints"),
        // These kinds always have a selector. For other kinds, the caller checks whether a Service selects the pods.
        selected: matches!(
            builtin::kind(object),
            Some("Deployment" | "StatefulSet" | "ReplicaSet")
        ),
    })
}

/// Returns the group of an `apiVersion`. The core group is empty.
pub fn group_of(api_version: &str) -> &str {
    api_version.split_once('/').unwrap_or_default().0
}

/// Returns whether a kind is a volume or a claim, whose deletion may destroy data.
pub fn is_volume(api_version: &str, kind: &str) -> bool {
    api_version == "v1" && ["PersistentVolumeClaim", "PersistentVolume"].contains(&kind)
}

/// Explains to a user why the replicas of a kind cannot be divided.
pub fn unknown_replicas(kind: &str) -> String {
    format!(
        "the replicas of {kind} are unknown: its CRD has no scale subresource, and no ResourceInterpreterCustomization defines \
         GetReplicas and ReviseReplica"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_and_fleet_kinds_are_not_templates() {
        assert!(is_template_kind("apps", "Deployment"));
        assert!(is_template_kind("", "ConfigMap"));
        assert!(is_template_kind("rbac.authorization.k8s.io", "ClusterRole"));
        assert!(!is_template_kind("", "Event"));
        assert!(!is_template_kind("", "Namespace"));
        assert!(!is_template_kind("work.karmada.io", "Work"));
        assert!(!is_template_kind("apps.karmada.io", "WorkloadRebalancer"));
        assert!(!is_template_kind("topology.evenkeel.io", "ClusterTopology"));
    }
}
