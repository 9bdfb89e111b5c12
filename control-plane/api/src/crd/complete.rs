//! Defaulting and normalization of CRDs. As in kube-apiserver, omitted fields get their defaults and empty fields are dropped.

use serde_json::{Map, Number, Value, json};

use super::{items, text};

/// Sets the default names, conversion strategy and `status.storedVersions`, and drops empty fields.
pub(super) fn complete(crd: &mut Value) {
    if let Some(spec) = crd.get_mut("spec").filter(|spec| spec.is_object()) {
        names(spec);
        normalize_spec(spec);
    }
    let stored = items(crd, "/spec/versions")
        .iter()
        .find(|version| version["storage"] == true)
        .map(|version| version["name"].clone());
    if items(crd, "/status/storedVersions").is_empty()
        && let Some(stored) = stored
        && let Some(fields) = crd.as_object_mut()
    {
        let status = fields.entry("status").or_insert_with(|| json!({}));
        if status.is_object() {
            status["storedVersions"] = json!([stored]);
        }
    }
}

fn names(spec: &mut Value) {
    let kind = text(spec, "/names/kind").to_owned();
    let Some(names) = spec.get_mut("names").and_then(Value::as_object_mut) else {
        return;
    };
    let is_empty = |names: &Map<String, Value>, field: &str| {
        names
            .get(field)
            .is_none_or(|value| value.is_null() || value == "")
    };
    if is_empty(names, "singular") {
        names.insert("singular".into(), kind.to_lowercase().into());
    }
    if is_empty(names, "listKind") && !kind.is_empty() {
        names.insert("listKind".into(), format!("{kind}List").into());
    }
    for field in ["shortNames", "categories"] {
        if names.get(field).is_some_and(is_empty_value) {
            names.remove(field);
        }
    }
}

fn normalize_spec(spec: &mut Value) {
    for version in spec
        .get_mut("versions")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        let Some(version) = version.as_object_mut() else {
            continue;
        };
        for flag in ["served", "storage"] {
            version.entry(flag).or_insert(Value::Bool(false));
        }
        version.retain(|name, value| match name.as_str() {
            "served" | "storage" | "name" => true,
            "deprecationWarning" => !value.is_null(),
            _ => !is_empty_value(value),
        });
        for column in version
            .get_mut("additionalPrinterColumns")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
            .filter_map(Value::as_object_mut)
        {
            column.retain(|name, value| {
                matches!(name.as_str(), "name" | "type" | "jsonPath") || !is_empty_value(value)
            });
        }
        if let Some(schema) = version
            .get_mut("schema")
            .and_then(|schema| schema.get_mut("openAPIV3Schema"))
        {
            normalize_schema(schema);
        }
    }
    let Some(fields) = spec.as_object_mut() else {
        return;
    };
    fields.retain(|name, value| name != "preserveUnknownFields" || !is_empty_value(value));
    let conversion = fields
        .entry("conversion")
        .or_insert_with(|| json!({"strategy": "None"}));
    if conversion.is_null() {
        *conversion = json!({"strategy": "None"});
    }
}

/// Returns whether a value is null, false, zero or empty, and so equivalent to an absent field.
fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(set) => !set,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Number(number) => number.as_f64() == Some(0.0),
        // An object stands for a pointer to a struct, which is serialized even when it is empty.
        Value::Object(_) => false,
    }
}

/// Schema keywords that are dropped when empty. The next two lists are dropped only when null.
const OMIT_EMPTY_KEYWORDS: [&str; 13] = [
    "id",
    "$schema",
    "description",
    "type",
    "format",
    "title",
    "pattern",
    "exclusiveMaximum",
    "exclusiveMinimum",
    "uniqueItems",
    "required",
    "nullable",
    "enum",
];
const NUMERIC_KEYWORDS: [&str; 9] = [
    "maximum",
    "minimum",
    "multipleOf",
    "maxLength",
    "minLength",
    "maxItems",
    "minItems",
    "maxProperties",
    "minProperties",
];
const OMIT_NULL_KEYWORDS: [&str; 9] = [
    "$ref",
    "default",
    "example",
    "externalDocs",
    "x-kubernetes-preserve-unknown-fields",
    "x-kubernetes-list-type",
    "x-kubernetes-map-type",
    "dependencies",
    "definitions",
];
const EXTENSIONS: [&str; 4] = [
    "x-kubernetes-embedded-resource",
    "x-kubernetes-int-or-string",
    "x-kubernetes-list-map-keys",
    "x-kubernetes-validations",
];

/// Normalizes a schema and its subschemas, and drops unknown keywords.
fn normalize_schema(schema: &mut Value) {
    let Some(fields) = schema.as_object_mut() else {
        return;
    };
    fields.retain(|name, value| {
        let name = name.as_str();
        match name {
            "properties" | "patternProperties" => {
                for child in value.as_object_mut().into_iter().flat_map(Map::values_mut) {
                    normalize_schema(child);
                }
                value.as_object().is_some_and(|fields| !fields.is_empty())
            }
            "items" | "additionalProperties" | "additionalItems" | "not" => {
                if let Value::Array(items) = value {
                    items.iter_mut().for_each(normalize_schema);
                } else {
                    normalize_schema(value);
                }
                !value.is_null()
            }
            "allOf" | "anyOf" | "oneOf" => {
                for child in value.as_array_mut().into_iter().flatten() {
                    normalize_schema(child);
                }
                !is_empty_value(value)
            }
            _ if NUMERIC_KEYWORDS.contains(&name) => {
                normalize_number(value);
                !value.is_null()
            }
            _ if OMIT_NULL_KEYWORDS.contains(&name) => !value.is_null(),
            _ if EXTENSIONS.contains(&name) => {
                for rule in value.as_array_mut().into_iter().flatten() {
                    if let Some(rule) = rule.as_object_mut() {
                        rule.retain(|name, value| match name.as_str() {
                            "optionalOldSelf" | "reason" => !value.is_null(),
                            "rule" => true,
                            _ => !is_empty_value(value),
                        });
                    }
                }
                !is_empty_value(value)
            }
            _ => OMIT_EMPTY_KEYWORDS.contains(&name) && !is_empty_value(value),
        }
    });
}

/// Converts a float without a fraction, such as `1.0`, to an integer.
fn normalize_number(value: &mut Value) {
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the value is whole and in range"
    )]
    if let Some(float) = value.as_f64()
        && value.is_f64()
        && float.fract() == 0.0
        && float.abs() < 1e15
    {
        *value = Number::from(float as i64).into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_defaults_and_drops_empty_fields() {
        let mut crd = json!({"spec": {
            "group": "a.b", "names": {"plural": "things", "kind": "Thing", "shortNames": []},
            "versions": [{"name": "v1", "storage": true, "deprecated": false, "additionalPrinterColumns": [
                {"name": "A", "type": "string", "jsonPath": ".a", "priority": 0, "description": ""}],
                "subresources": {}, "schema": {"openAPIV3Schema": {
                "type": "object", "nullable": false, "required": [], "odd": 1, "properties": {
                    "a": {"type": "integer", "minimum": 1.0, "maximum": 1.5, "default": 0, "description": ""},
                    "b": {"additionalProperties": {"type": "string", "nullable": false}, "properties": {}}}}}}]}});
        complete(&mut crd);
        let want = json!({"spec": {
            "group": "a.b", "conversion": {"strategy": "None"},
            "names": {"plural": "things", "kind": "Thing", "singular": "thing", "listKind": "ThingList"},
            "versions": [{"name": "v1", "storage": true, "served": false, "additionalPrinterColumns": [
                {"name": "A", "type": "string", "jsonPath": ".a"}],
                "subresources": {}, "schema": {"openAPIV3Schema": {
                "type": "object", "properties": {
                    "a": {"type": "integer", "minimum": 1, "maximum": 1.5, "default": 0},
                    "b": {"additionalProperties": {"type": "string"}}}}}}]},
            "status": {"storedVersions": ["v1"]}});
        assert_eq!(crd, want);
        let again = crd.clone();
        complete(&mut crd);
        assert_eq!(crd, again);
    }
}
