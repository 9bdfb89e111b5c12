//! Extracts the fields of a resource template that propagation uses.

use std::collections::BTreeMap;

pub use evenkeel_placement::claim::is_template_kind;
use evenkeel_placement::{claim::Template, decision::cells::PodTemplateInfo};
use evenkeel_shared::binding::ReplicaRequirements;
use serde_json::Value;

use super::replicas::{pod, replicas, requirements};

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
    /// The desired replicas, or `None` for a kind without replicas.
    pub replicas: Option<i32>,
    /// The requests and node constraints of one replica.
    pub requirements: Option<ReplicaRequirements>,
    /// The pod labels and constraints that topology spreading uses.
    pub pod: Option<PodTemplateInfo>,
}

impl TemplateInfo {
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
            replicas: replicas(object),
            requirements: requirements(object),
            pod: pod(object),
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

/// Returns the group of an `apiVersion`. The core group is empty.
pub fn group_of(api_version: &str) -> &str {
    api_version.split_once('/').unwrap_or_default().0
}

/// Returns whether a kind is a volume or a claim, whose deletion may destroy data.
pub fn is_volume(api_version: &str, kind: &str) -> bool {
    api_version == "v1" && ["PersistentVolumeClaim", "PersistentVolume"].contains(&kind)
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
