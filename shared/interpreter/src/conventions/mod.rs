//! The conventions that most custom resources follow, and that make a script unnecessary.

pub(crate) mod health;
pub(crate) mod status;

use serde_json::Value;

use crate::builtin::{
    self,
    dependencies::{Dependency, pod_dependencies},
};

/// How deep below `spec` a pod template is looked for. A RayService has its workers' at the fourth level.
const MAX_TEMPLATE_DEPTH: usize = 6;

/// Returns the pod templates in the spec of a custom resource. Each is an object whose `spec` has a list of `containers`.
pub(crate) fn pod_templates(object: &Value) -> Vec<&Value> {
    if builtin::follows_conventions(object) {
        templates_in_spec(object)
    } else {
        Vec::new()
    }
}

/// Like [`pod_templates`], for any kind.
pub(crate) fn templates_in_spec(object: &Value) -> Vec<&Value> {
    fn collect<'a>(value: &'a Value, depth: usize, found: &mut Vec<&'a Value>) {
        if value["spec"]["containers"].is_array() {
            found.push(value);
        } else if depth < MAX_TEMPLATE_DEPTH {
            let fields = value
                .as_object()
                .into_iter()
                .flat_map(|fields| fields.values());
            for child in fields.chain(value.as_array().into_iter().flatten()) {
                collect(child, depth + 1, found);
            }
        }
    }
    let mut found = Vec::new();
    collect(&object["spec"], 0, &mut found);
    found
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
