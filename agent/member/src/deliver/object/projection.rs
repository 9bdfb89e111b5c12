//! Drift detection: hashes the fields of a live object that its manifest sets.
//!
//! Defaults, status and other managers' fields are ignored because the manifest does not name them. The hash is compared with
//! that of the live object right after the apply, not with the manifest, so changes by the member's mutating admission do not
//! count as drift.

use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::Value;

use super::managed_fields::{entries, is_agents_apply};

/// Hashes the live values of the fields that the manifest sets. The hash is valid only within this process.
pub(crate) fn projection(manifest: &Value, live: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    visit(manifest, live, &mut hasher);
    hasher.finish()
}

/// Hashes the sets of the agent's fields and of those that people have set. The first changes when someone adds to a map that is owned as a whole, such as a Service's selector.
pub(crate) fn ownership(live: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    let own = entries(live).iter().find(|entry| is_agents_apply(entry));
    own.map(|entry| &entry["fieldsV1"]).hash(&mut hasher);
    for entry in super::managed_fields::by_hand(live) {
        entry["fieldsV1"].hash(&mut hasher);
    }
    hasher.finish()
}

fn visit(manifest: &Value, live: &Value, hasher: &mut DefaultHasher) {
    match (manifest, live) {
        (Value::Object(desired), Value::Object(actual)) => {
            1_u8.hash(hasher);
            for (name, desired) in desired {
                name.hash(hasher);
                visit(desired, actual.get(name).unwrap_or(&Value::Null), hasher);
            }
        }
        (Value::Array(desired), Value::Array(actual)) => {
            2_u8.hash(hasher);
            actual.len().hash(hasher);
            for (index, actual) in actual.iter().enumerate() {
                match desired.get(index) {
                    Some(desired) => visit(desired, actual, hasher),
                    None => actual.to_string().hash(hasher),
                }
            }
        }
        (_, actual) => {
            3_u8.hash(hasher);
            actual.to_string().hash(hasher);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_fields_of_the_manifest_are_hashed() {
        let manifest = json!({
            "metadata": {"name": "a", "labels": {"x": "1"}},
            "spec": {"replicas": 2, "containers": [{"name": "c", "image": "i"}]},
        });
        let live = json!({
            "metadata": {"name": "a", "labels": {"x": "1"}, "resourceVersion": "1"},
            "spec": {"replicas": 2, "containers": [{"name": "c", "image": "i", "pullPolicy": "Always"}]},
            "status": {"replicas": 0},
        });
        let base = projection(&manifest, &live);
        for (name, pointer, value, same) in [
            ("status", "/status/replicas", json!(2), true),
            ("version", "/metadata/resourceVersion", json!("2"), true),
            (
                "a default",
                "/spec/containers/0/pullPolicy",
                json!("Never"),
                true,
            ),
            ("a label", "/metadata/labels/x", json!("2"), false),
            ("replicas", "/spec/replicas", json!(3), false),
            ("an image", "/spec/containers/0/image", json!("j"), false),
            (
                "one container more",
                "/spec/containers",
                json!([{"name": "c", "image": "i"}, {"name": "d"}]),
                false,
            ),
            ("no container", "/spec/containers", json!([]), false),
            ("nothing", "/spec", json!(null), false),
        ] {
            let mut changed = live.clone();
            *changed.pointer_mut(pointer).unwrap() = value;
            assert_eq!(projection(&manifest, &changed) == base, same, "{name}");
        }
    }

    proptest! {
        /// A change to a field of the manifest always changes the hash, and a change to another field never does.
        #[test]
        fn only_changes_to_manifest_fields_are_drift(ours in 0_i32..5, theirs in 0_i32..5, other in 0_i32..5) {
            let manifest = json!({"spec": {"a": 1}});
            let live = |a, b| json!({"spec": {"a": a, "b": b}});
            let before = projection(&manifest, &live(ours, 0));
            prop_assert_eq!(projection(&manifest, &live(theirs, other)) == before, ours == theirs);
        }
    }
}
