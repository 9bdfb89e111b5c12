//! Checks the JSON types of the metadata fields.

use serde_json::Value;

use crate::json_type::expected;

#[derive(Clone, Copy)]
enum MetadataType {
    String,
    Number,
    StringList,
    StringMap,
    ObjectList,
    Time,
}

const FIELDS: [(&str, MetadataType); 15] = [
    ("annotations", MetadataType::StringMap),
    ("creationTimestamp", MetadataType::Time),
    ("deletionGracePeriodSeconds", MetadataType::Number),
    ("deletionTimestamp", MetadataType::Time),
    ("finalizers", MetadataType::StringList),
    ("generateName", MetadataType::String),
    ("generation", MetadataType::Number),
    ("labels", MetadataType::StringMap),
    ("managedFields", MetadataType::ObjectList),
    ("name", MetadataType::String),
    ("namespace", MetadataType::String),
    ("ownerReferences", MetadataType::ObjectList),
    ("resourceVersion", MetadataType::String),
    ("selfLink", MetadataType::String),
    ("uid", MetadataType::String),
];

/// Checks the types of the `metadata` fields, and drops unknown and null ones. Returns the paths of the unknown fields, or an
/// error for the first field of the wrong type.
pub(crate) fn check_metadata(object: &mut Value) -> Result<Vec<String>, String> {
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
            problem = type_error(value, *type_).map(|why| format!("metadata.{name}: {why}"));
        }
        if let (MetadataType::StringMap, Value::Object(entries)) = (type_, &mut *value) {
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

fn type_error(value: &Value, type_: MetadataType) -> Option<String> {
    let (wanted, found) = match (type_, value) {
        (_, Value::Null) | (MetadataType::String, Value::String(_)) => return None,
        (MetadataType::Time, Value::String(text)) => {
            let is_valid = text.is_empty() || text.parse::<jiff::Timestamp>().is_ok();
            return (!is_valid)
                .then(|| format!("expected a time such as 2026-01-31T15:04:05Z, got {text:?}"));
        }
        (MetadataType::String | MetadataType::Time, other) => ("a string", other),
        (MetadataType::Number, other) => (
            "a 64-bit integer",
            Some(other).filter(|value| !value.is_i64())?,
        ),
        (MetadataType::StringList, Value::Array(items)) => {
            ("strings", items.iter().find(|item| !item.is_string())?)
        }
        (MetadataType::StringMap, Value::Object(entries)) => (
            "strings",
            entries
                .values()
                .find(|item| !item.is_string() && !item.is_null())?,
        ),
        (MetadataType::ObjectList, Value::Array(items)) => {
            ("objects", items.iter().find(|item| !item.is_object())?)
        }
        (MetadataType::StringList | MetadataType::ObjectList, other) => ("a list", other),
        (MetadataType::StringMap, other) => ("an object", other),
    };
    Some(expected(wanted, found))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn metadata_of_the_wrong_type_is_rejected() {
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
    fn unknown_metadata_is_dropped_and_reported() {
        let mut object = json!({"metadata": {"name": "a", "bogus": 1, "labels": null}});
        assert_eq!(check_metadata(&mut object).unwrap(), ["metadata.bogus"]);
        assert_eq!(object, json!({"metadata": {"name": "a"}}));
    }
}
