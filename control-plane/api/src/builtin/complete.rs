//! Adds the fields that kube-apiserver always serializes for a built-in type, even when they are zero (no `omitempty`).

use serde_json::{Map, Value};

use crate::messages::{Count, Form, MessageId, Table};

/// Adds the always-serialized fields, except in the object's own `metadata`. With `stored`, an empty list or map in such a
/// field becomes null, because storage does not distinguish empty from absent.
pub(crate) fn complete(message: MessageId, object: &mut Value, stored: bool) {
    if let Some(fields) = object.as_object_mut() {
        fields_of(message, fields, true, stored);
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
        _ => false,
    }
}

fn fields_of(message: MessageId, object: &mut Map<String, Value>, root: bool, stored: bool) {
    let table = Table::get();
    let counts = |name: &str| !root || name != "metadata";
    // Iterate over the object: it has only a few of its type's fields, and scalar fields need no completion.
    for (name, value) in object.iter_mut() {
        if !(value.is_array() || value.is_object()) || !counts(name) {
            continue;
        }
        let Some(field) = table.named(message, name) else {
            continue;
        };
        match (field.count, field.form, value) {
            (Count::KeptList | Count::KeptMap, _, value) if stored && is_empty(value) => {
                *value = Value::Null;
            }
            (Count::Map | Count::KeptMap, Form::Message(of), Value::Object(entries)) => {
                entries
                    .values_mut()
                    .for_each(|value| struct_of(of, value, stored));
            }
            (_, Form::Message(of), Value::Array(items)) => items
                .iter_mut()
                .for_each(|item| struct_of(of, item, stored)),
            (_, Form::Message(of), value) => struct_of(of, value, stored),
            _ => {}
        }
    }
    for &(name, form) in table.always(message) {
        if counts(name) && !object.contains_key(name) {
            object.insert(name.into(), form.map_or(Value::Null, zero));
        }
    }
}

fn struct_of(message: MessageId, value: &mut Value, stored: bool) {
    if let Some(fields) = value.as_object_mut() {
        fields_of(message, fields, false, stored);
    }
}

/// Returns the JSON form of a field type's zero value.
fn zero(form: Form) -> Value {
    match form {
        Form::Text => "".into(),
        Form::Boolean => false.into(),
        Form::Integer | Form::Long | Form::Double | Form::IntOrText => 0.into(),
        Form::Quantity => "0".into(),
        Form::Bytes | Form::Time | Form::MicroTime | Form::Json | Form::Texts => Value::Null,
        Form::Message(of) => {
            let mut fields = Map::new();
            fields_of(of, &mut fields, false, false);
            fields.into()
        }
    }
}
