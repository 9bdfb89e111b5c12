//! The built-in rules: those for Kubernetes' kinds, and the health of a few custom resources whose conditions mislead.

pub mod aggregate;
pub mod batch_job;
pub mod default_account;
pub mod dependencies;
pub mod health;
pub mod prune;
pub mod reflect;
pub mod replicas;
pub mod resources;
pub mod retention;

use serde_json::Value;

/// The groups with a dot that belong to Kubernetes. A CRD cannot have a group without one.
const KUBERNETES_GROUPS: [&str; 15] = [
    "admissionregistration.k8s.io",
    "apiextensions.k8s.io",
    "apiregistration.k8s.io",
    "certificates.k8s.io",
    "coordination.k8s.io",
    "discovery.k8s.io",
    "events.k8s.io",
    "flowcontrol.apiserver.k8s.io",
    "networking.k8s.io",
    "node.k8s.io",
    "rbac.authorization.k8s.io",
    "resource.k8s.io",
    "scheduling.k8s.io",
    "storage.k8s.io",
    "storagemigration.k8s.io",
];

/// Returns the group and the kind of an object.
pub(crate) fn group_kind(object: &Value) -> (&str, &str) {
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    (
        api_version.split_once('/').unwrap_or_default().0,
        object["kind"].as_str().unwrap_or_default(),
    )
}

/// Returns the kind of an object if Kubernetes defines it. Kruise's StatefulSet and Volcano's Job are not Kubernetes' kinds.
pub fn kind(object: &Value) -> Option<&str> {
    let (group, kind) = group_kind(object);
    (!group.contains('.') || KUBERNETES_GROUPS.contains(&group)).then_some(kind)
}

/// Returns whether the conventions apply to an object where no built-in rule does.
pub(crate) fn follows_conventions(object: &Value) -> bool {
    matches!(
        kind(object),
        None | Some("APIService" | "ReplicationController")
    )
}

/// Returns whether an object of this kind can have dependencies without a script.
pub fn may_have_dependencies(object: &Value) -> bool {
    follows_conventions(object) || dependencies::dependencies(object).is_some()
}
