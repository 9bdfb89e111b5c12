//! Karmada's claim marks: the label and the annotations that name the policy of a binding.
//!
//! Karmada puts them on the template too, where tools such as OpenTofu take them for drift. We do not, and those that a manifest
//! brings along reach no member and activate no `Lazy` policy.

use evenkeel_shared::well_known;
use serde_json::Value;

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
