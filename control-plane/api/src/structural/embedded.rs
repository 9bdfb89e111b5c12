//! Validation and pruning of embedded resources (`x-kubernetes-embedded-resource`).

use evenkeel_shared::{field::FieldError, validate::names};
use serde_json::Value;

use super::{Props, push_field, push_index};
use crate::object::typed;

/// Validates the `apiVersion`, `kind` and `metadata` of an object's embedded resources.
pub(crate) fn object(props: &Props, value: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    validate_node(props, value, &mut String::new(), &mut errors);
    errors
}

/// Drops the unknown metadata fields of an object's embedded resources, and returns their paths.
pub(crate) fn prune(props: &Props, value: &mut Value) -> Vec<String> {
    let mut unknown = Vec::new();
    prune_node(props, value, &mut String::new(), &mut unknown);
    unknown
}

fn prune_node(props: &Props, value: &mut Value, path: &mut String, unknown: &mut Vec<String>) {
    // Metadata that fails to decode is reported by validation.
    if props.embedded
        && value["metadata"].is_object()
        && let Ok(fields) = typed::check_metadata(value)
    {
        unknown.extend(fields.iter().map(|field| format!("{path}.{field}")));
    }
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                if let Some(props) = props.field(name) {
                    let length = push_field(path, name);
                    prune_node(props, value, path, unknown);
                    path.truncate(length);
                }
            }
        }
        Value::Array(items) => {
            if let Some(props) = &props.items {
                for (index, item) in items.iter_mut().enumerate() {
                    let length = push_index(path, index);
                    prune_node(props, item, path, unknown);
                    path.truncate(length);
                }
            }
        }
        _ => {}
    }
}

fn validate_node(props: &Props, value: &Value, path: &mut String, errors: &mut Vec<FieldError>) {
    match value {
        Value::Object(fields) => {
            if props.embedded {
                validate_resource(value, path, errors);
            }
            for (name, value) in fields {
                if let Some(props) = props.field(name) {
                    let length = push_field(path, name);
                    validate_node(props, value, path, errors);
                    path.truncate(length);
                }
            }
        }
        Value::Array(items) => {
            if let Some(props) = &props.items {
                for (index, item) in items.iter().enumerate() {
                    let length = push_index(path, index);
                    validate_node(props, item, path, errors);
                    path.truncate(length);
                }
            }
        }
        _ => {}
    }
}

fn validate_resource(value: &Value, path: &str, errors: &mut Vec<FieldError>) {
    for field in ["apiVersion", "kind"] {
        match &value[field] {
            Value::String(text) if !text.is_empty() => {}
            Value::Null => errors.push(FieldError::required(format!("{path}.{field}"), "")),
            Value::String(_) => errors.push(FieldError::required(
                format!("{path}.{field}"),
                "must not be empty",
            )),
            other => errors.push(FieldError::invalid(
                format!("{path}.{field}"),
                other,
                "must be a string",
            )),
        }
    }
    let mut copy = serde_json::json!({"metadata": value["metadata"].clone()});
    if let Err(why) = typed::check_metadata(&mut copy) {
        errors.push(FieldError::invalid(
            format!("{path}.metadata"),
            &value["metadata"],
            &why,
        ));
        return;
    }
    for kind in ["labels", "annotations"] {
        for name in value["metadata"][kind]
            .as_object()
            .into_iter()
            .flat_map(serde_json::Map::keys)
        {
            for why in names::qualified_name(name) {
                errors.push(FieldError::invalid(
                    format!("{path}.metadata.{kind}"),
                    &Value::from(name.as_str()),
                    &why,
                ));
            }
        }
    }
}
