//! Reading and writing `metadata`.

use serde_json::{Map, Value};

/// Returns an object's `metadata`, if it has any.
pub(crate) fn metadata(object: &Value) -> Option<&Map<String, Value>> {
    object.get("metadata").and_then(Value::as_object)
}

/// Returns an object's `metadata`, after creating it if it is absent or not an object.
pub(crate) fn metadata_mut(object: &mut Value) -> &mut Map<String, Value> {
    if !object.is_object() {
        *object = Value::Object(Map::new());
    }
    let Value::Object(fields) = object else {
        unreachable!("set to an object above")
    };
    let metadata = fields
        .entry("metadata")
        .or_insert_with(|| Value::Object(Map::new()));
    if !metadata.is_object() {
        *metadata = Value::Object(Map::new());
    }
    match metadata {
        Value::Object(metadata) => metadata,
        _ => unreachable!("set to an object above"),
    }
}

/// Returns a string field of `metadata`, or an empty string.
pub(crate) fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    metadata(object)
        .and_then(|metadata| metadata.get(field))
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// Returns `metadata.name`, or an empty string.
pub(crate) fn name(object: &Value) -> &str {
    text(object, "name")
}

/// Returns `metadata.namespace`, or an empty string.
pub(crate) fn namespace(object: &Value) -> &str {
    text(object, "namespace")
}

/// Returns `metadata.uid`, or an empty string.
pub fn uid(object: &Value) -> &str {
    text(object, "uid")
}

/// Returns `metadata.resourceVersion`, or an empty string.
pub(crate) fn resource_version(object: &Value) -> &str {
    text(object, "resourceVersion")
}

/// Returns whether the object has a `deletionTimestamp`.
pub fn is_terminating(object: &Value) -> bool {
    !text(object, "deletionTimestamp").is_empty()
}

/// Returns the finalizers in order.
pub(crate) fn finalizers(object: &Value) -> Vec<&str> {
    list(object, "finalizers")
        .iter()
        .filter_map(Value::as_str)
        .collect()
}

/// Returns a list field of `metadata`, or an empty list.
pub(crate) fn list<'a>(object: &'a Value, field: &str) -> &'a [Value] {
    metadata(object)
        .and_then(|metadata| metadata.get(field))
        .and_then(Value::as_array)
        .map_or_default(Vec::as_slice)
}

/// Sets a field of `metadata`.
pub fn set(object: &mut Value, field: &str, value: impl Into<Value>) {
    metadata_mut(object).insert(field.to_owned(), value.into());
}

/// Removes a field of `metadata`.
pub(crate) fn remove(object: &mut Value, field: &str) {
    metadata_mut(object).remove(field);
}

/// Copies a `metadata` field from `from` to `into`, or removes it from `into` if `from` lacks it.
pub(crate) fn copy(into: &mut Value, from: &Value, field: &str) {
    match metadata(from).and_then(|metadata| metadata.get(field)) {
        Some(value) => set(into, field, value.clone()),
        None => remove(into, field),
    }
}

/// Replaces the finalizers. An empty list removes the field.
pub(crate) fn set_finalizers(object: &mut Value, finalizers: Vec<Value>) {
    if finalizers.is_empty() {
        remove(object, "finalizers");
    } else {
        set(object, "finalizers", finalizers);
    }
}

/// Drops `selfLink` and the empty `omitempty` fields of `metadata`, as kube-apiserver does. An empty managedFields list is
/// kept, because it requests a reset of field ownership.
pub(crate) fn drop_empty(object: &mut Value) {
    const OMITTED: [&str; 11] = [
        "annotations",
        "finalizers",
        "generateName",
        "labels",
        "namespace",
        "ownerReferences",
        "resourceVersion",
        "uid",
        "deletionTimestamp",
        "creationTimestamp",
        "deletionGracePeriodSeconds",
    ];
    metadata_mut(object).retain(|field, value| {
        let empty = match value {
            Value::Null => true,
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(entries) => entries.is_empty(),
            _ => false,
        };
        field != "selfLink" && !(empty && OMITTED.contains(&field.as_str()))
    });
}

/// Returns whether two objects are equal apart from the top-level fields in `but`, which either may lack.
pub fn same_but(new: &Value, old: &Value, but: &[&str]) -> bool {
    let (Value::Object(new), Value::Object(old)) = (new, old) else {
        return new == old;
    };
    // Maps are sorted by key.
    let is_compared = |(field, _): &(&String, &Value)| !but.contains(&field.as_str());
    new.iter()
        .filter(is_compared)
        .eq(old.iter().filter(is_compared))
}
