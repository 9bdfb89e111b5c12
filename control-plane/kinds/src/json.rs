//! Accessors and defaulting helpers for untyped JSON objects. They tolerate missing fields and values of the wrong type.

use evenkeel_shared::quantity::Quantity;
use serde::Deserialize as _;
use serde_json::{Map, Value};

/// Returns the value at a JSON pointer, or `null`.
pub(crate) fn at<'a>(object: &'a Value, pointer: &str) -> &'a Value {
    // `Value::pointer` copies each segment twice to unescape it, which few pointers need.
    let found = match pointer.strip_prefix('/') {
        Some(steps) if !steps.contains('~') => {
            steps
                .split('/')
                .try_fold(object, |value, step| match value {
                    Value::Array(items) => items.get(step.parse::<usize>().ok()?),
                    _ => value.get(step),
                })
        }
        _ => object.pointer(pointer),
    };
    found.unwrap_or(&Value::Null)
}

/// Returns a mutable reference to the value at a path of field names.
pub(crate) fn nested_mut<'a>(object: &'a mut Value, fields: &[&str]) -> Option<&'a mut Value> {
    fields
        .iter()
        .try_fold(object, |value, field| value.get_mut(field))
}

/// Returns the string at a pointer, or an empty string.
pub(crate) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    at(object, pointer).as_str().unwrap_or_default()
}

/// Returns the integer at a pointer, or 0.
pub(crate) fn number(object: &Value, pointer: &str) -> i64 {
    at(object, pointer).as_i64().unwrap_or_default()
}

/// Returns the list at a pointer, or an empty list.
pub(crate) fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    at(object, pointer).as_array().map_or_default(Vec::as_slice)
}

/// Returns the value as a string, or an empty string.
pub(crate) fn as_str(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Parses the value as a quantity.
pub(crate) fn quantity(value: &Value) -> Option<Quantity> {
    Option::deserialize(value).ok()?
}

/// Returns the value as a list, or an empty list.
pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or_default(Vec::as_slice)
}

/// Returns the entries of the string map at a pointer, sorted by key.
pub(crate) fn pairs<'a>(object: &'a Value, pointer: &str) -> Vec<(&'a str, &'a str)> {
    at(object, pointer).as_object().map_or_default(|map| {
        map.iter()
            .map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default()))
            .collect()
    })
}

/// Returns the condition of this type in `status.conditions`.
pub(crate) fn condition<'a>(object: &'a Value, type_: &str) -> Option<&'a Value> {
    items(object, "/status/conditions")
        .iter()
        .find(|condition| text(condition, "/type") == type_)
}

/// Returns whether the condition of this type is True.
pub(crate) fn is_true(object: &Value, type_: &str) -> bool {
    condition(object, type_).is_some_and(|condition| text(condition, "/status") == "True")
}

/// Sets a field to a default if it is absent or null.
pub(crate) fn fill(object: &mut Value, field: &str, value: impl Into<Value>) {
    if let Some(fields) = object.as_object_mut()
        && fields.get(field).is_none_or(Value::is_null)
    {
        fields.insert(field.into(), value.into());
    }
}

/// Returns the object in a field, creating it if the field is absent or null. Returns `None` if the field has another type.
pub(crate) fn child<'a>(object: &'a mut Value, field: &str) -> Option<&'a mut Value> {
    fill(object, field, Map::new());
    object.get_mut(field).filter(|child| child.is_object())
}

/// Iterates mutably over the elements of a list field that are objects.
pub(crate) fn each_mut<'a>(
    object: &'a mut Value,
    field: &str,
) -> impl Iterator<Item = &'a mut Value> {
    object
        .get_mut(field)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
        .filter(|item| item.is_object())
}

pub(crate) fn drop_field(object: &mut Value, field: &str) {
    if let Some(fields) = object.as_object_mut() {
        fields.remove(field);
    }
}

/// Copies a field from `old` to `new`, or removes it from `new` if `old` lacks it.
pub(crate) fn copy_field(new: &mut Value, old: &Value, field: &str) {
    let Some(fields) = new.as_object_mut() else {
        return;
    };
    match &old[field] {
        Value::Null => {
            fields.remove(field);
        }
        value => {
            fields.insert(field.to_owned(), value.clone());
        }
    }
}

/// Removes null and empty-list fields, which kube-apiserver's Go types do not distinguish from absent ones. The status is
/// left as written.
pub(crate) fn drop_empty(object: &mut Value) {
    for (name, value) in object.as_object_mut().into_iter().flatten() {
        if name != "status" {
            drop_empty_nested(value);
        }
    }
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|name, value| name == "status" || !is_null_or_empty(value));
    }
}

fn is_null_or_empty(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(Vec::is_empty)
}

fn drop_empty_nested(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.retain(|_, value| {
            drop_empty_nested(value);
            !is_null_or_empty(value)
        }),
        Value::Array(items) => items.iter_mut().for_each(drop_empty_nested),
        _ => {}
    }
}

/// Lists the first ten fields in which two values differ, for an error about an immutable value.
pub(crate) fn changed_fields(old: &Value, new: &Value) -> String {
    fn collect(path: &str, old: &Value, new: &Value, paths: &mut Vec<String>) {
        match (old, new) {
            _ if old == new || paths.len() == 10 => {}
            (Value::Object(old_fields), Value::Object(new_fields)) => {
                let added = new_fields
                    .keys()
                    .filter(|name| !old_fields.contains_key(*name));
                for name in old_fields.keys().chain(added) {
                    collect(&format!("{path}.{name}"), &old[name], &new[name], paths);
                }
            }
            (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
                for (index, (old, new)) in old.iter().zip(new).enumerate() {
                    collect(&format!("{path}[{index}]"), old, new, paths);
                }
            }
            _ => paths.push(path.trim_start_matches('.').to_owned()),
        }
    }
    let mut paths = Vec::new();
    collect("", old, new, &mut paths);
    format!("changed fields: {}", paths.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_fields_are_named_by_their_paths() {
        let old =
            serde_json::json!({"containers": [{"name": "a", "args": ["x"]}], "gone": 1, "same": 1});
        let new =
            serde_json::json!({"containers": [{"name": "b", "args": []}], "new": 1, "same": 1});
        assert_eq!(
            changed_fields(&old, &new),
            "changed fields: containers[0].args, containers[0].name, gone, new"
        );
    }
}
