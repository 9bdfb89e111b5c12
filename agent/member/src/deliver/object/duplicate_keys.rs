//! Manifests with a duplicate key in a list, such as an environment variable that is named twice.
//!
//! Kubernetes accepts them from create and patch, and rejects them from server-side apply. The agent therefore applies the
//! manifest without duplicates as a dry run, puts the whole lists back into the result, and sends the difference as a merge
//! patch. The member sees one write, so a workload rolls out once.

use serde_json::{Map, Value};

use crate::client::RequestError;

/// The keyed lists of built-in kinds whose validation allows duplicates, with the fields of their keys.
const KEYED_LISTS: [(&str, &[&str]); 5] = [
    ("env", &["name"]),
    ("ports", &["containerPort", "port", "protocol"]),
    ("imagePullSecrets", &["name"]),
    ("hostAliases", &["ip"]),
    ("secrets", &["name"]),
];

/// Returns whether an apply failed because of a duplicate key. kube-apiserver says so only in the message of a 500.
pub(crate) fn is_duplicate_key_error(failure: &RequestError) -> bool {
    matches!(failure, RequestError::Refused(status) if status.message.contains("duplicate entries for key"))
}

/// Returns a list without the items whose key appears again later, if it has such items.
fn unique(field: &str, list: &Value) -> Option<Vec<Value>> {
    let (_, keys) = KEYED_LISTS.iter().find(|(name, _)| *name == field)?;
    let items = list.as_array()?;
    let mut seen = std::collections::HashSet::new();
    let is_last = |item: &&Value| {
        let key = keys.iter().map(|key| match (*key, &item[key]) {
            ("protocol", Value::Null) => "\"TCP\"".to_owned(),
            (_, value) => value.to_string(),
        });
        seen.insert(key.collect::<Vec<_>>())
    };
    let mut kept: Vec<Value> = items.iter().rev().filter(is_last).cloned().collect();
    kept.reverse();
    (kept.len() < items.len()).then_some(kept)
}

/// Returns the manifest with only the last item of each key.
pub(crate) fn deduplicated(manifest: &Value) -> Value {
    match manifest {
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| {
                let value = unique(name, value).map_or_else(|| deduplicated(value), Value::Array);
                (name.clone(), value)
            })
            .collect(),
        Value::Array(items) => items.iter().map(deduplicated).collect(),
        other => other.clone(),
    }
}

/// Copies the manifest's lists with duplicates into the result of applying the [`deduplicated`] manifest.
pub(crate) fn restore(applied: &mut Value, manifest: &Value) {
    match (applied, manifest) {
        (Value::Object(applied), Value::Object(manifest)) => {
            for (name, desired) in manifest {
                if unique(name, desired).is_some() {
                    applied.insert(name.clone(), desired.clone());
                } else if let Some(value) = applied.get_mut(name) {
                    restore(value, desired);
                }
            }
        }
        // Containers are the only lists whose items hold keyed lists.
        (Value::Array(applied), Value::Array(manifest)) => {
            for desired in manifest.iter().filter(|item| item["name"].is_string()) {
                let mut items = applied.iter_mut();
                if let Some(item) = items.find(|item| item["name"] == desired["name"]) {
                    restore(item, desired);
                }
            }
        }
        _ => {}
    }
}

/// Returns the JSON merge patch that turns `from` into `to`.
pub(crate) fn merge_patch(from: &Value, to: &Value) -> Value {
    let (Some(from), Some(to)) = (from.as_object(), to.as_object()) else {
        return to.clone();
    };
    let removed = from.keys().filter(|name| !to.contains_key(*name));
    let mut patch: Map<String, Value> = removed.map(|name| (name.clone(), Value::Null)).collect();
    for (name, value) in to {
        let before = from.get(name).unwrap_or(&Value::Null);
        if before != value {
            patch.insert(name.clone(), merge_patch(before, value));
        }
    }
    patch.into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn duplicates_are_left_out_of_the_apply_and_return_in_the_patch() {
        let env = json!([{"name": "A", "value": "1"}, {"name": "B"}, {"name": "A", "value": "2"}]);
        let ports = json!([{"containerPort": 53}, {"containerPort": 53, "protocol": "UDP"}]);
        let manifest = json!({"containers": [{"name": "c", "env": env, "ports": ports}]});
        let mut applied = deduplicated(&manifest);
        assert_eq!(
            applied["containers"][0]["env"],
            json!([{"name": "B"}, {"name": "A", "value": "2"}])
        );
        assert_eq!(applied["containers"][0]["ports"], ports);
        restore(&mut applied, &manifest);
        assert_eq!(applied, manifest);
        let patch = merge_patch(&json!({"containers": [], "old": 1}), &applied);
        assert_eq!(
            patch,
            json!({"containers": manifest["containers"], "old": null})
        );
    }
}
