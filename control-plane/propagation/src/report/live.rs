//! Compares the object in a member with the manifest of its Work.

use evenkeel_shared::{
    delivery::reduce_to_written,
    quantity::Quantity,
    well_known::{WORK_NAME_ANNOTATION, WORK_NAMESPACE_ANNOTATION},
    work::Work,
};
use serde_json::{Map, Value};

use super::fields::{self, FieldChange};

/// The starts of the names of field managers whose additions are no edits.
const ROUTINE_MANAGERS: [&str; 4] = [
    "evenkeel-",
    "karmada-",
    "kube-controller-manager",
    "kube-scheduler",
];

/// Returns the fields of the manifest that the object has otherwise, and those that others have added to it. The member's defaults are
/// left out. Returns `None` if the object is not that of the Work, because the reader may then have no right to see it.
pub fn compare(work: &Work, live: &Value) -> Option<Vec<FieldChange>> {
    let annotations = &live["metadata"]["annotations"];
    if annotations[WORK_NAME_ANNOTATION] != work.name()
        || annotations[WORK_NAMESPACE_ANNOTATION] != work.namespace()
    {
        return None;
    }
    let mut manifest = work.spec.workload.manifests.first()?.clone();
    reduce_to_written(&mut manifest);
    manifest.as_object_mut()?.remove("status");
    let is_edit = |entry: &&Value| {
        let manager = entry["manager"].as_str().unwrap_or_default();
        entry["subresource"] != "status"
            && !ROUTINE_MANAGERS
                .iter()
                .any(|start| manager.starts_with(start))
    };
    let entries = live["metadata"]["managedFields"]
        .as_array()
        .into_iter()
        .flatten();
    let added: Vec<_> = entries
        .filter(is_edit)
        .map(|entry| &entry["fieldsV1"])
        .collect();
    let mut shown = project(&manifest, live, &added, false);
    shown.as_object_mut()?.remove("status");
    super::remove_bookkeeping(&mut shown);
    Some(fields::compare(&manifest, &shown))
}

/// Returns whether Kubernetes stores nothing for a value.
fn is_zero(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.values().all(is_zero),
        Value::Array(items) => items.is_empty(),
        value => value.is_null() || *value == "" || *value == 0 || *value == false,
    }
}

/// Returns the part of `live` that the manifest or one of the field sets in `added` names.
fn project(manifest: &Value, live: &Value, added: &[&Value], has_quantities: bool) -> Value {
    match live {
        Value::Object(fields) => {
            let present = fields.iter().filter_map(|(name, value)| {
                let inner: Vec<_> = added
                    .iter()
                    .filter_map(|set| set.get(format!("f:{name}")))
                    .collect();
                let has_quantities =
                    has_quantities || ["requests", "limits", "hard"].contains(&&**name);
                let is_whole = !inner.is_empty()
                    && inner
                        .iter()
                        .all(|set| set.as_object().is_some_and(Map::is_empty));
                Some((
                    name.clone(),
                    match manifest.get(name) {
                        _ if is_whole && value.is_object() => value.clone(),
                        Some(wanted) if !wanted.is_null() => {
                            project(wanted, value, &inner, has_quantities)
                        }
                        _ if inner.is_empty() => return None,
                        _ => project(&Value::Null, value, &inner, has_quantities),
                    },
                ))
            });
            let unstored = (manifest.as_object().into_iter().flatten())
                .filter(|(name, value)| !fields.contains_key(*name) && is_zero(value))
                .map(|(name, value)| (name.clone(), value.clone()));
            present.chain(unstored).collect()
        }
        Value::Array(items) => {
            let wanted = manifest.as_array().map_or(&[][..], Vec::as_slice);
            let item = |(index, item): (usize, &Value)| {
                let own = match item.get("name") {
                    Some(name) => wanted.iter().find(|one| one["name"] == *name),
                    None => wanted.get(index),
                };
                let is_item = |key: &str| {
                    let key = key
                        .strip_prefix("k:")
                        .and_then(|key| serde_json::from_str::<Map<_, _>>(key).ok());
                    key.is_some_and(|key| key.iter().all(|(field, value)| item[field] == *value))
                };
                let sets = added.iter().filter_map(|set| set.as_object()).flatten();
                let inner: Vec<_> = sets
                    .filter(|(key, _)| is_item(key))
                    .map(|(_, set)| set)
                    .collect();
                own.map_or_else(
                    || item.clone(),
                    |own| project(own, item, &inner, has_quantities),
                )
            };
            items.iter().enumerate().map(item).collect()
        }
        _ => {
            let quantity = |value: &Value| {
                serde_json::from_value::<Quantity>(value.clone())
                    .ok()
                    .map(|one| one.nanos())
            };
            let is_same = has_quantities
                && quantity(live).is_some_and(|amount| Some(amount) == quantity(manifest));
            if is_same { manifest } else { live }.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn edits_and_additions_differ_and_defaults_do_not() {
        let container = json!({"name": "web", "image": "a", "args": [], "resources": {"requests": {"cpu": "0.5"}}});
        let manifest = json!({"metadata": {"name": "web"}, "spec": {"containers": [container]}});
        let work = json!({"metadata": {"name": "w", "namespace": "n"}, "spec": {"workload": {"manifests": [manifest]}}});
        let work: Work = serde_json::from_value(work).unwrap();
        let edit =
            json!({"f:spec": {"f:containers": {r#"k:{"name":"web"}"#: {"f:workingDir": {}}}}});
        let mut live = json!({
            "metadata": {
                "name": "web", "uid": "1", "annotations": {WORK_NAME_ANNOTATION: "w", WORK_NAMESPACE_ANNOTATION: "n"},
                "managedFields": [{"manager": "kubectl-edit", "fieldsV1": edit}],
            },
            "spec": {"dnsPolicy": "Default", "containers": [{"name": "web", "image": "b", "workingDir": "/", "resources": {"requests": {"cpu": "500m"}}}]},
            "status": {"phase": "Running"},
        });
        let paths: Vec<_> = compare(&work, &live)
            .unwrap()
            .into_iter()
            .map(|one| one.path)
            .collect();
        assert_eq!(
            paths,
            [
                "spec.containers[web].image",
                "spec.containers[web].workingDir"
            ]
        );
        live["metadata"]["annotations"][WORK_NAME_ANNOTATION] = "other".into();
        assert_eq!(compare(&work, &live), None);
    }
}
