//! The one judgement of drift, which the agent and `diff --live` share. It compares the object in a member with the manifest of its Work.
//! The object's managedFields tell edits from defaults.

pub mod fields;

use evenkeel_shared::{
    delivery::{AUTHORSHIP_ANNOTATION, reduce_to_written},
    quantity::Quantity,
    well_known::{AGENT_MANAGER, WORK_NAME_ANNOTATION, WORK_NAMESPACE_ANNOTATION},
    work::Work,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use self::fields::FieldChange;
use crate::{Interpreter, builtin::retention};

const LAST_APPLIED_ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
const RESTART_ANNOTATION: &str = "kubectl.kubernetes.io/restartedAt";
const CONTROLLER_MANAGER: &str = "kube-controller-manager";
const MAX_MANAGERS: usize = 16;

/// In each change, `before` is the manifest's value and `after` the member's.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Difference {
    /// The fields of the manifest that the object has otherwise.
    pub fields: Vec<FieldChange>,
    /// The fields that the manifest leaves to the member, by the field manager that has set them.
    pub additions: Vec<(String, Vec<FieldChange>)>,
}

impl Difference {
    /// Returns whether the object is as it was written. Controllers may add to it, and people may not.
    pub fn is_in_sync(&self) -> bool {
        self.fields.is_empty() && self.added_by_hand().next().is_none()
    }

    /// Returns the fields that people have added, each with its field manager. A restart of the pods changes nothing that they run.
    pub fn added_by_hand(&self) -> impl Iterator<Item = (&str, &FieldChange)> {
        self.additions
            .iter()
            .filter(|(manager, _)| is_person(manager))
            .flat_map(|(manager, changes)| {
                changes.iter().map(move |change| (manager.as_str(), change))
            })
            .filter(|(_, change)| !change.path.contains(RESTART_ANNOTATION))
    }
}

/// Returns whether a field manager is a command that people type, as opposed to a controller.
pub fn is_person(manager: &str) -> bool {
    manager.starts_with("kubectl")
}

/// Removes the annotations that repeat the object, or that only the agent reads.
pub fn remove_bookkeeping(object: &mut Value) {
    if let Some(Value::Object(annotations)) = object.pointer_mut("/metadata/annotations") {
        annotations.retain(|key, _| key != AUTHORSHIP_ANNOTATION && key != LAST_APPLIED_ANNOTATION);
    }
}

/// Returns `None` if the object is not that of the Work, because the reader may then have no right to see it.
pub fn compare(work: &Work, live: &Value) -> Option<Difference> {
    let annotations = &live["metadata"]["annotations"];
    if annotations[WORK_NAME_ANNOTATION] != work.name()
        || annotations[WORK_NAMESPACE_ANNOTATION] != work.namespace()
    {
        return None;
    }
    let mut manifest = work.spec.workload.manifests.first()?.clone();
    reduce_to_written(&mut manifest);
    manifest.as_object_mut()?.remove("status");
    let entries = live["metadata"]["managedFields"]
        .as_array()
        .into_iter()
        .flatten();
    // What a controller has set within a list would otherwise show as a change of the whole list.
    let interpreter = Interpreter::of_work(work);
    if let Some(written) = interpreter.written(&manifest) {
        manifest = interpreter
            .with_members_fields(&manifest, live, &written)
            .into_owned();
    }
    let manifest = retention::drift_checked_fields(&manifest, live).into_owned();
    let own: Vec<_> = entries
        .clone()
        .filter(|entry| entry["manager"] == AGENT_MANAGER)
        .map(|object| &object["fieldsV1"])
        .collect();
    let seen = |added: &[&Value]| {
        let mut shown = project(&manifest, live, &own, added, false);
        shown.as_object_mut().map(|fields| fields.remove("status"));
        remove_bookkeeping(&mut shown);
        shown
    };
    let changes = |before: &Value, after: &Value| {
        let mut all = fields::compare(before, after);
        all.retain(|change| {
            !change
                .path
                .starts_with("metadata.annotations[resourcetemplate.karmada.io/")
        });
        all
    };
    let written = seen(&[]);
    let additions = entries
        .filter(|object| object["subresource"] != "status")
        .take(MAX_MANAGERS)
        .filter_map(|entry| {
            let manager = entry["manager"].as_str()?;
            let is_routine = manager.starts_with("evenkeel-")
                || (manager == CONTROLLER_MANAGER && entry["subresource"] != "scale");
            if is_routine {
                return None;
            }
            let added = changes(&written, &seen(&[&entry["fieldsV1"]]));
            if added.is_empty() {
                return None;
            }

            Some((manager.to_owned(), added))
        });
    Some(Difference {
        fields: changes(&manifest, &written),
        additions: additions.collect(),
    })
}

fn is_leaf(set: &Value) -> bool {
    set.as_object().is_some_and(Map::is_empty)
}

/// Returns the field sets below a field or an item. A leaf stands for all that is below it.
fn below<'a>(sets: &[&'a Value], is_it: impl Fn(&str) -> bool) -> Vec<&'a Value> {
    let children = sets.iter().filter_map(|set| set.as_object()).flatten();
    children
        .filter(|(key, _)| is_it(key))
        .map(|(_, set)| set)
        .chain(sets.iter().copied().filter(|set| is_leaf(set)))
        .collect()
}

/// Returns the part of `live` that the manifest names, or one of the field sets in `added`. `own` are the agent's field sets.
fn project(
    manifest: &Value,
    live: &Value,
    own: &[&Value],
    added: &[&Value],
    has_quantities: bool,
) -> Value {
    match live {
        Value::Object(fields) => {
            let of_field =
                |sets, name: &str| below(sets, |key| key.strip_prefix("f:") == Some(name));
            let present = fields.iter().filter_map(|(name, value)| {
                let own = of_field(own, name);
                let added = of_field(added, name);
                let has_quantities =
                    has_quantities || ["requests", "limits", "hard"].contains(&&**name);
                let wanted = &manifest[name];
                let shown = match (wanted.is_null(), own.is_empty()) {
                    (true, true) if added.is_empty() => return None,
                    // The member has filled this in, inside a value that is the agent's as a whole.
                    (true, false) if added.is_empty() || own.iter().any(|set| is_leaf(set)) => {
                        return None;
                    }
                    // Someone has replaced the field.
                    (false, true) => value.clone(),
                    _ => project(wanted, value, &own, &added, has_quantities),
                };
                Some((name.clone(), shown))
            });
            // Kubernetes stores no `hostNetwork: false`. Whoever removes a field also takes it from the agent.
            let unstored = manifest
                .as_object()
                .into_iter()
                .flatten()
                .filter(|(name, _)| !fields.contains_key(*name) && !of_field(own, name).is_empty())
                .filter(|(_, value)| is_zero(value));
            present
                .chain(unstored.map(|(name, value)| (name.clone(), value.clone())))
                .collect()
        }
        Value::Array(items) => {
            let wanted = manifest.as_array().map_or(&[][..], Vec::as_slice);
            let is_named = wanted.iter().all(|object| {
                object["name"].is_string()
                    && wanted
                        .iter()
                        .filter(|other| other["name"] == object["name"])
                        .count()
                        == 1
            });
            let item = |(index, item): (usize, &Value)| {
                let is_item = |key: &str| match key
                    .split_at_checked(2)
                    .map(|(sort, text)| (sort, serde_json::from_str::<Value>(text)))
                {
                    Some(("k:", Ok(Value::Object(key)))) => {
                        key.iter().all(|(field, value)| item[field] == *value)
                    }
                    Some(("v:", Ok(value))) => value == *item,
                    _ => false,
                };
                let own = below(own, is_item);
                let added = below(added, is_item);
                let written = if is_named {
                    wanted.iter().find(|object| object["name"] == item["name"])
                } else {
                    wanted.get(index)
                };
                match written {
                    Some(written) if !own.is_empty() => {
                        Some(project(written, item, &own, &added, has_quantities))
                    }
                    _ => (written.is_some() || (own.is_empty() && !added.is_empty()))
                        .then(|| item.clone()),
                }
            };
            items.iter().enumerate().filter_map(item).collect()
        }
        _ => {
            let quantity = |value: &Value| {
                serde_json::from_value::<Quantity>(value.clone())
                    .ok()
                    .map(|quantity| quantity.nanos())
            };
            let is_same = has_quantities
                && quantity(live).is_some_and(|amount| Some(amount) == quantity(manifest));
            if is_same { manifest } else { live }.clone()
        }
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.values().all(is_zero),
        Value::Array(items) => items.is_empty(),
        value => value.is_null() || *value == "" || *value == 0 || *value == false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn edits_differ_additions_have_their_manager_and_defaults_are_left_out() {
        let container = json!({"name": "web", "image": "a", "args": [], "resources": {"requests": {"cpu": "0.5"}}});
        let manifest = json!({"metadata": {"name": "web"}, "spec": {"replicas": 2, "token": false, "from": [{"pods": {}}], "containers": [container]}});
        let work = json!({"metadata": {"name": "w", "namespace": "n"}, "spec": {"workload": {"manifests": [manifest]}}});
        let work: Work = serde_json::from_value(work).unwrap();
        let of_container = |fields| json!({"f:metadata": {"f:labels": {"f:a": {}}}, "f:spec": {"f:containers": {r#"k:{"name":"web"}"#: fields}}});
        let mut live = json!({
            "metadata": {
                "name": "web", "uid": "1", "annotations": {WORK_NAME_ANNOTATION: "w", WORK_NAMESPACE_ANNOTATION: "n"},
                "managedFields": [
                    {"manager": AGENT_MANAGER, "fieldsV1": of_container(json!({"f:name": {}, "f:args": {}, "f:resources": {"f:requests": {"f:cpu": {}}}}))},
                    {"manager": "injector", "fieldsV1": of_container(json!({"f:workingDir": {}}))},
                    {"manager": CONTROLLER_MANAGER, "subresource": "scale", "fieldsV1": {"f:spec": {"f:replicas": {}}}},
                ],
            },
            "spec": {
                "replicas": 8, "dnsPolicy": "Default", "from": [{"pods": {}, "namespaces": {}}],
                "containers": [{"name": "web", "image": "b", "workingDir": "/", "resources": {"requests": {"cpu": "500m"}}}, {"name": "sidecar"}],
            },
            "status": {"phase": "Running"},
        });
        let Difference { fields, additions } = compare(&work, &live).unwrap();
        let paths = |fields: &[FieldChange]| {
            fields
                .iter()
                .map(|change| &*change.path)
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(
            paths(&fields),
            "spec.containers[web].image spec.from spec.token"
        );
        let additions: Vec<_> = additions
            .iter()
            .map(|(manager, fields)| format!("{manager}: {}", paths(fields)))
            .collect();
        assert_eq!(
            additions,
            [
                "injector: spec.containers[web].workingDir",
                "kube-controller-manager: spec.replicas"
            ]
        );
        live["metadata"]["annotations"][WORK_NAME_ANNOTATION] = "other".into();
        assert_eq!(compare(&work, &live), None);
    }
}
