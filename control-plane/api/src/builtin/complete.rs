//! Adds the fields that kube-apiserver always serializes for a built-in type, even when they are zero (no `omitempty`).

use serde_json::{Map, Value};

use crate::messages::{Cardinality, FieldType, MessageId, MessageTable};

/// Adds the always-serialized fields, except in the object's own `metadata`. With `stored`, an empty list or map in such a
/// field becomes null, because storage does not distinguish empty from absent.
pub(crate) fn complete(message: MessageId, object: &mut Value, stored: bool) {
    if let Some(fields) = object.as_object_mut() {
        complete_fields(message, fields, true, stored);
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
        _ => false,
    }
}

fn complete_fields(message: MessageId, object: &mut Map<String, Value>, root: bool, stored: bool) {
    let table = MessageTable::get();
    let is_included = |name: &str| !root || name != "metadata";
    // Iterate over the object: it has only a few of its type's fields, and scalar fields need no completion.
    for (name, value) in object.iter_mut() {
        if !(value.is_array() || value.is_object()) || !is_included(name) {
            continue;
        }
        let Some(field) = table.field_by_name(message, name) else {
            continue;
        };
        match (field.cardinality, field.value_type, value) {
            (Cardinality::NullableList | Cardinality::NullableMap, _, value)
                if stored && is_empty(value) =>
            {
                *value = Value::Null;
            }
            (
                Cardinality::Map | Cardinality::NullableMap,
                FieldType::Message(of),
                Value::Object(entries),
            ) => {
                entries
                    .values_mut()
                    .for_each(|value| complete_struct(of, value, stored));
            }
            (_, FieldType::Message(of), Value::Array(items)) => items
                .iter_mut()
                .for_each(|item| complete_struct(of, item, stored)),
            (_, FieldType::Message(of), value) => complete_struct(of, value, stored),
            _ => {}
        }
    }
    for &(name, form) in table.always_serialized(message) {
        if is_included(name) && !object.contains_key(name) {
            object.insert(name.into(), form.map_or(Value::Null, zero_value));
        }
    }
}

fn complete_struct(message: MessageId, value: &mut Value, stored: bool) {
    if let Some(fields) = value.as_object_mut() {
        complete_fields(message, fields, false, stored);
    }
}

/// Returns the JSON form of a field type's zero value.
fn zero_value(form: FieldType) -> Value {
    match form {
        FieldType::String => "".into(),
        FieldType::Boolean => false.into(),
        FieldType::Int32 | FieldType::Int64 | FieldType::Double | FieldType::IntOrString => {
            0.into()
        }
        FieldType::Quantity => "0".into(),
        FieldType::Bytes
        | FieldType::Time
        | FieldType::MicroTime
        | FieldType::Json
        | FieldType::StringList => Value::Null,
        FieldType::Message(of) => {
            let mut fields = Map::new();
            complete_fields(of, &mut fields, false, false);
            fields.into()
        }
    }
}
