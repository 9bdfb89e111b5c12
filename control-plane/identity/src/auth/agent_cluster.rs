//! What an agent may write in its own Cluster, apart from the status. Whatever is not listed here is the administrator's.

use std::collections::BTreeSet;

use evenkeel_shared::{identity::IGNORED_SPEC_ANNOTATION, names::CLUSTER_NAMESPACE};
use serde_json::{Map, Value};

use super::agent::secret_names;

/// The fields of the spec that describe the cluster. The agent sets those that are still empty at its first registration. Later
/// changes are ignored and not rejected, because Karmada's agent, if its flags differ, would never finish its registration.
const DESCRIPTION: [&str; 5] = ["apiEndpoint", "provider", "region", "zone", "zones"];
/// The further fields of the spec that an agent may set when it creates its Cluster.
const AT_CREATION: [&str; 2] = ["taints", "resourceModels"];
/// The prefix of the annotations that the agent owns.
const ANNOTATION_PREFIX: &str = "agent.evenkeel.io/";

pub(super) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    }
}

/// Returns the fields that differ between two objects. An absent field equals an empty one.
fn changed_fields(old: &Value, new: &Value) -> BTreeSet<String> {
    let names = [old, new]
        .into_iter()
        .filter_map(Value::as_object)
        .flat_map(Map::keys);
    let differs =
        |name: &&String| old[name] != new[name] && !(is_empty(&old[name]) && is_empty(&new[name]));
    names.filter(differs).cloned().collect()
}

/// Checks a write of the agent of `cluster`, and reverts the changes that are ignored. `old` is null for a create.
pub(super) fn admit(cluster: &str, old: &Value, new: &mut Value) -> Result<(), String> {
    let is_create = old.is_null();
    if new["spec"]["syncMode"] != "Pull" {
        return Err("a cluster with an agent must have spec.syncMode Pull".into());
    }
    let (current_id, id) = (&old["spec"]["id"], &new["spec"]["id"]);
    if !is_empty(current_id) && current_id != id {
        return Err(format!(
            "the name \"{cluster}\" is taken by the cluster with id {current_id}, and this agent runs in the one with \
             id {id}: choose another name for it, or delete the Cluster first"
        ));
    }
    let is_first_registration = is_create || (is_empty(current_id) && !is_empty(id));
    for field in changed_fields(&old["metadata"], &new["metadata"]) {
        let is_allowed = match field.as_str() {
            "labels" => is_create,
            "annotations" => {
                let changed = changed_fields(&old["metadata"][&field], &new["metadata"][&field]);
                changed
                    .iter()
                    .all(|name| name.starts_with(ANNOTATION_PREFIX))
            }
            "finalizers" | "ownerReferences" => false,
            // The API server sets or protects the others.
            _ => true,
        };
        if !is_allowed {
            return Err(format!("an agent may not change metadata.{field}"));
        }
    }
    let mut ignored = Map::new();
    for field in changed_fields(&old["spec"], &new["spec"]) {
        let (before, after) = (&old["spec"][&field], new["spec"][&field].clone());
        let is_own_secret = || {
            after["namespace"] == CLUSTER_NAMESPACE
                && secret_names(cluster)
                    .iter()
                    .any(|name| after["name"] == **name)
        };
        match field.as_str() {
            "id" | "syncMode" => {}
            "secretRef" | "impersonatorSecretRef" if is_empty(before) && is_own_secret() => {}
            name if is_create && AT_CREATION.contains(&name) => {}
            name if DESCRIPTION.contains(&name) && is_first_registration && is_empty(before) => {}
            name if DESCRIPTION.contains(&name) => {
                if let Some(spec) = new["spec"].as_object_mut() {
                    spec.remove(name);
                    spec.extend((!before.is_null()).then(|| (field.clone(), before.clone())));
                }
                ignored.insert(field, after);
            }
            _ => return Err(format!("an agent may not change spec.{field}")),
        }
    }
    if !ignored.is_empty() {
        new["metadata"]["annotations"][IGNORED_SPEC_ANNOTATION] =
            Value::Object(ignored).to_string().into();
    }
    Ok(())
}

/// Returns a warning for each setting of the agent that is ignored.
pub(super) fn warnings(cluster: &Value) -> Vec<String> {
    let ignored = cluster["metadata"]["annotations"][IGNORED_SPEC_ANNOTATION].as_str();
    let ignored: Value = ignored
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default();
    let differing = DESCRIPTION.iter().filter_map(|field| {
        let value = ignored.get(field).filter(|value| **value != cluster["spec"][field])?;
        Some(format!("spec.{field}: the agent's value {value} is ignored, because only an administrator can change this field"))
    });
    differing.collect()
}
