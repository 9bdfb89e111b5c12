//! Karmada's claim marks: the label and the annotations that name the policy of a binding and of its template.
//!
//! The binding's marks are the record of the claim. The template's follow them, for people and scripts, and are no edit of the
//! template: they reach no member and activate no `Lazy` policy.

use evenkeel_shared::{binding::ResourceBinding, well_known};
use serde_json::{Value, json};

pub const LABELS: [&str; 2] = [
    well_known::POLICY_ID_LABEL,
    well_known::CLUSTER_POLICY_ID_LABEL,
];

/// Returns the marks, by their field in `metadata`.
fn marks() -> [(&'static str, &'static [&'static str]); 2] {
    [
        ("labels", &LABELS),
        ("annotations", &well_known::POLICY_ANNOTATIONS),
    ]
}

/// Removes the marks from an object's metadata, and a map that held nothing else.
pub fn remove(metadata: &mut Value) {
    for (field, keys) in marks() {
        let Some(Value::Object(map)) = metadata.get_mut(field) else {
            continue;
        };
        let before = map.len();
        map.retain(|key, _| !keys.contains(&key.as_str()));
        if let Some(metadata) = (map.is_empty() && before > 0)
            .then_some(&mut *metadata)
            .and_then(Value::as_object_mut)
        {
            metadata.remove(field);
        }
    }
}

/// Returns the merge patch that gives a template the marks of its binding, or `None` if it has them.
pub fn patch(template: &Value, binding: &ResourceBinding) -> Option<Value> {
    let current = &template["metadata"];
    let mut patch = Value::Null;
    for ((field, keys), desired) in marks()
        .into_iter()
        .zip([&binding.metadata.labels, &binding.metadata.annotations])
    {
        for key in keys {
            let desired = desired
                .as_ref()
                .and_then(|map| map.get(*key))
                .map(String::as_str);
            if current[field][key].as_str() != desired {
                patch[field][key] = json!(desired);
            }
        }
    }
    patch.as_object_mut()?.insert(
        "resourceVersion".to_owned(),
        current["resourceVersion"].clone(),
    );
    Some(json!({"metadata": patch}))
}
