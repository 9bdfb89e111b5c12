//! Follows the defaults of a manifest through its overrides. Each is marked in the object that holds it, so that the mark moves with
//! a list item, and is lost when an override replaces that object.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::delivery::{join_pointer, split_pointer};
use serde_json::Value;

use super::patch::{self, Operation};

/// The start of the key that marks the field named by its rest. Its value is the default.
const MARK: &str = "\0default:";

pub(crate) fn add(manifest: &mut Value, defaults: &BTreeMap<String, Value>) {
    for (pointer, value) in defaults {
        if let Some((parent, field)) = split_pointer(pointer)
            && let Some(Value::Object(parent)) = manifest.pointer_mut(parent)
        {
            parent.insert(format!("{MARK}{field}"), value.clone());
        }
    }
}

/// Removes the mark of a field that an override has set.
pub(super) fn remove(manifest: &mut Value, pointer: &str) {
    if let Some((parent, field)) = pointer.rsplit_once('/') {
        patch::apply(
            manifest,
            &format!("{parent}/{MARK}{field}"),
            Operation::Remove,
        )
        .ok();
    }
}

/// Removes all marks, and returns the `defaults` that remain, at their new pointers.
pub(crate) fn take(
    manifest: &mut Value,
    defaults: &BTreeMap<String, Value>,
) -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    collect(manifest, "", &mut found);
    if found == *defaults {
        return found;
    }
    // A mark that an override has written could remove what a quota or a restriction has seen.
    let identity = |(pointer, value): (&String, &Value)| {
        (
            pointer.replace(|c: char| c.is_ascii_digit(), ""),
            value.to_string(),
        )
    };
    let genuine: BTreeSet<_> = defaults.iter().map(identity).collect();
    found.retain(|pointer, value| genuine.contains(&identity((pointer, value))));
    found
}

fn collect(value: &mut Value, pointer: &str, found: &mut BTreeMap<String, Value>) {
    match value {
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                collect(item, &format!("{pointer}/{index}"), found);
            }
        }
        Value::Object(fields) => fields.retain(|name, value| {
            if let Some(field) = name.strip_prefix(MARK) {
                found.insert(join_pointer(pointer, field), value.take());
                return false;
            }
            if value.is_object() || value.is_array() {
                collect(value, &join_pointer(pointer, name), found);
            }
            true
        }),
        _ => {}
    }
}
