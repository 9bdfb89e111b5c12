//! Finds the pod templates of a custom resource, and how many pods each stands for.

use serde_json::Value;

use crate::builtin::{self, replicas::count};

/// How deep below `spec` a pod template is looked for. A JobSet has them at the fifth level.
const MAX_TEMPLATE_DEPTH: usize = 6;

/// The fields that multiply the pods below them, besides `replicas` and `parallelism`.
const FACTORS: [&str; 4] = ["numOfHosts", "instances", "size", "count"];

/// The ends of the names of kinds that describe or check the pods of other objects.
const BLUEPRINTS: [&str; 4] = ["Template", "Runtime", "Policy", "Class"];

/// A pod template, which is any object whose `spec` has a list of `containers`.
pub(crate) struct Found<'a> {
    pub template: &'a Value,
    /// The name of the closest item or field around it that has one of its own.
    pub name: &'a str,
    /// The product of the counts on the path to it, or `None` if one is not a whole number.
    pub pods: Option<i32>,
}

/// Returns by how much the counts in one object multiply the pods below it.
fn factor(level: &Value) -> Option<i32> {
    let read = |field: &str| match level.get(field) {
        None | Some(Value::Null) => Some(None),
        Some(value) => count(value).filter(|number| *number >= 0).map(Some),
    };
    // An autoscaler starts at its minimum.
    let replicas = read("replicas")?.max(count(&level["minReplicas"]));
    let completions = count(&level["completions"]).unwrap_or(i32::MAX);
    let parallelism = read("parallelism")?.unwrap_or(1).min(completions.max(0));
    let others = FACTORS.iter().filter_map(|field| count(&level[field]));
    Some(
        others
            .filter(|number| *number >= 0)
            .chain(replicas)
            .fold(parallelism, i32::saturating_mul),
    )
}

fn collect<'a>(at: Found<'a>, depth: usize, found: &mut Vec<Found<'a>>) {
    let value = at.template;
    if value["spec"]["containers"].is_array() {
        found.push(at);
        return;
    }
    if depth >= MAX_TEMPLATE_DEPTH {
        return;
    }
    let own_name = value["name"].as_str().or(value["groupName"].as_str());
    let name = own_name.unwrap_or(at.name);
    let pods = at
        .pods
        .zip(factor(value))
        .map(|(above, own)| above.saturating_mul(own));
    let fields = value.as_object().into_iter().flatten();
    let fields = fields.map(|(field, below)| {
        let is_generic = ["spec", "template", "podTemplate"].contains(&field.as_str());
        (if is_generic { name } else { field }, below)
    });
    let items = value.as_array().into_iter().flatten();
    for (name, template) in fields.chain(items.map(|item| (name, item))) {
        if template.is_object() || template.is_array() {
            let below = Found {
                template,
                name,
                pods,
            };
            collect(below, depth + 1, found);
        }
    }
}

/// Returns the pod templates in the spec of any kind.
pub(crate) fn in_spec(object: &Value) -> Vec<Found<'_>> {
    let spec = Found {
        template: &object["spec"],
        name: "main",
        pods: Some(1),
    };
    let mut found = Vec::new();
    collect(spec, 0, &mut found);
    found
}

/// Returns whether the pod templates of a custom resource lead to no pods of its own.
pub(crate) fn is_blueprint(object: &Value) -> bool {
    let (_, kind) = builtin::group_kind(object);
    BLUEPRINTS.iter().any(|end| kind.ends_with(end))
}

/// Returns whether a custom resource starts run after run, by a schedule or for events.
pub(crate) fn starts_runs(object: &Value) -> bool {
    ["schedule", "schedules", "jobTargetRef"]
        .iter()
        .any(|field| !object["spec"][field].is_null())
}
