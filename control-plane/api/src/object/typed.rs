//! Checks the JSON types of the metadata fields.

use serde_json::Value;

use crate::json_type::expected;
pub use crate::json_type::type_name;

#[derive(Clone, Copy)]
enum Type {
    Text,
    Number,
    Texts,
    TextMap,
    Objects,
    Time,
}

const FIELDS: [(&str, Type); 15] = [
    ("annotations", Type::TextMap),
    ("creationTimestamp", Type::Time),
    ("deletionGracePeriodSeconds", Type::Number),
    ("deletionTimestamp", Type::Time),
    ("finalizers", Type::Texts),
    ("generateName", Type::Text),
    ("generation", Type::Number),
    ("labels", Type::TextMap),
    ("managedFields", Type::Objects),
    ("name", Type::Text),
    ("namespace", Type::Text),
    ("ownerReferences", Type::Objects),
    ("resourceVersion", Type::Text),
    ("selfLink", Type::Text),
    ("uid", Type::Text),
];

/// Checks the types of the `metadata` fields, and drops unknown and null ones. Returns the paths of the unknown fields, or an
/// error for the first field of the wrong type.
pub fn check_metadata(object: &mut Value) -> Result<Vec<String>, String> {
    let Some(metadata) = object.get_mut("metadata") else {
        return Ok(Vec::new());
    };
    if metadata.is_null() {
        object
            .as_object_mut()
            .map(|fields| fields.remove("metadata"));
        return Ok(Vec::new());
    }
    let Some(metadata) = metadata.as_object_mut() else {
        return Err(format!("metadata: {}", expected("an object", metadata)));
    };
    let mut unknown = Vec::new();
    let mut problem = None;
    metadata.retain(|name, value| {
        let Some((_, type_)) = FIELDS.iter().find(|(known, _)| known == name) else {
            unknown.push(format!("metadata.{name}"));
            return false;
        };
        if problem.is_none() {
            problem = wrong_type(value, *type_).map(|why| format!("metadata.{name}: {why}"));
        }
        if let (Type::TextMap, Value::Object(entries)) = (type_, &mut *value) {
            for entry in entries.values_mut().filter(|entry| entry.is_null()) {
                *entry = "".into();
            }
        }
        !value.is_null()
    });
    match problem {
        Some(problem) => Err(problem),
        None => Ok(unknown),
    }
}

fn wrong_type(value: &Value, type_: Type) -> Option<String> {
    let (wanted, found) = match (type_, value) {
        (_, Value::Null) | (Type::Text, Value::String(_)) => return None,
        (Type::Time, Value::String(text)) => {
            let is_valid = text.is_empty() || text.parse::<jiff::Timestamp>().is_ok();
            return (!is_valid)
                .then(|| format!("expected a time such as 2026-01-31T15:04:05Z, got {text:?}"));
        }
        (Type::Text | Type::Time, other) => ("a string", other),
        (Type::Number, other) => (
            "a 64-bit integer",
            Some(other).filter(|value| !value.is_i64())?,
        ),
        (Type::Texts, Value::Array(items)) => {
            ("strings", items.iter().find(|item| !item.is_string())?)
        }
        (Type::TextMap, Value::Object(entries)) => (
            "strings",
            entries
                .values()
                .find(|item| !item.is_string() && !item.is_null())?,
        ),
        (Type::Objects, Value::Array(items)) => {
            ("objects", items.iter().find(|item| !item.is_object())?)
        }
        (Type::Texts | Type::Objects, other) => ("a list", other),
        (Type::TextMap, other) => ("an object", other),
    };
    Some(expected(wanted, found))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn metadata_of_the_wrong_type_is_told() {
        let table = [
            (
                json!({"metadata": "str"}),
                "metadata: expected an object, got string",
            ),
            (
                json!({"metadata": {"name": 5}}),
                "metadata.name: expected a string, got number",
            ),
            (
                json!({"metadata": {"labels": {"a": 1}}}),
                "metadata.labels: expected strings, got number",
            ),
        ];
        for (mut object, want) in table {
            assert_eq!(check_metadata(&mut object).unwrap_err(), want);
        }
    }

    #[test]
    fn unknown_metadata_is_dropped_and_named() {
        let mut object = json!({"metadata": {"name": "a", "bogus": 1, "labels": null}});
        assert_eq!(check_metadata(&mut object).unwrap(), ["metadata.bogus"]);
        assert_eq!(object, json!({"metadata": {"name": "a"}}));
    }
}
