//! Helpers that read and edit JSON documents.

use serde_json::{Value, json};

/// Sets the field at a JSON pointer, and creates missing parent objects. A null removes the field. Arrays keep their length.
pub(super) fn set(document: &mut Value, pointer: &str, value: &Value) {
    let mut at = document;
    let mut parts = pointer
        .split('/')
        .skip(1)
        .map(|part| part.replace("~1", "/").replace("~0", "~"))
        .peekable();
    while let Some(part) = parts.next() {
        if at.is_array() {
            let item = part.parse::<usize>().ok();
            let Some(item) = item.and_then(|index| at.get_mut(index)) else {
                return;
            };
            at = item;
            continue;
        }
        if !at.is_object() {
            *at = json!({});
        }
        let Some(fields) = at.as_object_mut() else {
            return;
        };
        if parts.peek().is_none() && value.is_null() {
            fields.remove(&part);
            return;
        }
        at = fields.entry(part).or_insert(Value::Null);
    }
    *at = value.clone();
}

/// Escapes one segment of a JSON pointer.
pub(super) fn escaped(part: &str) -> String {
    part.replace('~', "~0").replace('/', "~1")
}

/// Returns `value`, or `absent` if it is null.
pub(super) fn or(value: &Value, absent: impl Into<Value>) -> Value {
    if value.is_null() {
        absent.into()
    } else {
        value.clone()
    }
}

/// Returns the items of an array, or none for any other value.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or_default(Vec::as_slice)
}

/// Finds the array item with this `name`.
pub(super) fn named<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    items(list).iter().find(|item| item["name"] == name)
}

/// Finds the array item with this `name`, for modification.
pub(super) fn named_mut<'a>(list: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    let mut items = list.as_array_mut()?.iter_mut();
    items.find(|item| item["name"] == name)
}
