//! JSON in the order in which Go writes the fields of a struct, which error texts show.

use serde_json::{Map, Value};

use crate::protobuf::table::{Count, Field, Form, MessageId, Table};

/// An object as text, its fields in the order of the struct.
pub(crate) fn in_order(message: MessageId, value: &Value) -> String {
    let Value::Object(fields) = value else {
        return value.to_string();
    };
    let mut known = fields
        .iter()
        .filter_map(|(name, value)| {
            let field = Table::get().named(message, name)?;
            Some((
                field.place,
                format!("\"{name}\":{}", of_field(field, value)),
            ))
        })
        .collect::<Vec<_>>();
    known.sort();
    object(known.into_iter().map(|(_, text)| text))
}

fn object(fields: impl Iterator<Item = String>) -> String {
    format!("{{{}}}", fields.collect::<Vec<_>>().join(","))
}

fn of_field(field: &Field, value: &Value) -> String {
    let Form::Message(message) = field.form else {
        return value.to_string();
    };
    match (field.count, value) {
        (Count::Map | Count::KeptMap, Value::Object(entries)) => {
            let entries = entries.iter();
            object(entries.map(|(key, value)| {
                format!("{}:{}", Value::from(key.as_str()), in_order(message, value))
            }))
        }
        (_, Value::Array(items)) => {
            let items = items.iter().map(|item| in_order(message, item));
            format!("[{}]", items.collect::<Vec<_>>().join(","))
        }
        _ => in_order(message, value),
    }
}

/// What a patch made of an object: where it changed something the fields are sorted, the others are in the order of the
/// struct.
pub(crate) fn patched(message: MessageId, new: &Map<String, Value>, old: &Value) -> String {
    object(new.iter().map(|(name, value)| {
        let before = &old[name.as_str()];
        let text = match Table::get().named(message, name) {
            Some(field) if value == before => of_field(field, value),
            Some(field) => match (field.form, field.count, value) {
                (Form::Message(of), count, Value::Object(fields))
                    if !matches!(count, Count::Map | Count::KeptMap) =>
                {
                    patched(of, fields, before)
                }
                _ => value.to_string(),
            },
            None => value.to_string(),
        };
        format!("{}:{text}", Value::from(name.as_str()))
    }))
}
