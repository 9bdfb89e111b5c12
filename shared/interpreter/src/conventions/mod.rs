//! The conventions that most custom resources follow, and that make a script unnecessary.

pub(crate) mod health;
pub(crate) mod jobs;
pub(crate) mod pods;
pub(crate) mod status;

use serde_json::Value;

use crate::builtin::{
    self,
    dependencies::{Dependency, pod_dependencies},
};

/// Returns the pod templates in the spec of a custom resource.
pub(crate) fn pod_templates(object: &Value) -> Vec<&Value> {
    if builtin::follows_conventions(object) {
        templates_in_spec(object)
    } else {
        Vec::new()
    }
}

/// Like [`pod_templates`], for any kind.
pub(crate) fn templates_in_spec(object: &Value) -> Vec<&Value> {
    let found = pods::in_spec(object).into_iter();
    found.map(|found| found.template).collect()
}

/// Returns the dependencies of all pod templates of a namespaced custom resource.
pub(crate) fn dependencies(object: &Value) -> Vec<Dependency> {
    let Some(namespace) = object["metadata"]["namespace"].as_str() else {
        return Vec::new();
    };
    let templates = pod_templates(object).into_iter();
    templates
        .flat_map(|template| pod_dependencies(&template["spec"], namespace, object))
        .collect()
}
