//! Validation of access reviews. All field errors are reported together.

use evenkeel_shared::{field::FieldError, validate::names};
use serde_json::{Value, json};

use super::access::ReviewVariant;

/// Returns whether a field is unset, which clients encode as null or as an empty value.
fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Returns the field errors of an access review. `namespace` is the namespace of the request.
pub(super) fn validate_review(
    variant: &ReviewVariant,
    body: &Value,
    namespace: Option<&str>,
) -> Vec<FieldError> {
    let spec = &body["spec"];
    let (resource, path) = (&spec["resourceAttributes"], &spec["nonResourceAttributes"]);
    let is_local = matches!(variant, ReviewVariant::LocalSubject);
    let mut errors = Vec::new();
    let part = |field: &str| path[field].as_str().unwrap_or_default();
    let mut reject_path = |detail: &str| {
        let bad_value = json!({"Path": part("path"), "Verb": part("verb")});
        errors.push(FieldError::invalid(
            "spec.nonResourceAttributes",
            &bad_value,
            detail,
        ));
    };
    if !resource.is_null() && !path.is_null() {
        reject_path("cannot be specified in combination with resourceAttributes");
    }
    if is_local && !path.is_null() {
        reject_path("disallowed on this kind of request");
    }
    if resource.is_null() && path.is_null() {
        let detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
        let error = FieldError::invalid("spec.resourceAttributes", &Value::Null, detail);
        errors.push(error);
    }
    if !matches!(variant, ReviewVariant::SelfSubject)
        && is_unset(&spec["user"])
        && is_unset(&spec["groups"])
    {
        let detail = "at least one of user or group must be specified";
        errors.push(FieldError::invalid("spec.user", &"".into(), detail));
    }
    validate_selectors(resource, &mut errors);
    errors.extend(metadata(&body["metadata"], is_local));
    let resource_namespace = resource["namespace"].as_str().unwrap_or_default();
    if is_local && !resource.is_null() && Some(resource_namespace) != namespace {
        let (field_path, detail) = (
            "spec.resourceAttributes.namespace",
            "must match metadata.namespace",
        );
        errors.push(FieldError::invalid(
            field_path,
            &resource_namespace.into(),
            detail,
        ));
    }
    errors
}

/// Checks that `metadata` is empty, except for `managedFields` and the namespace of a LocalSubjectAccessReview.
fn metadata(metadata: &Value, is_local: bool) -> Option<FieldError> {
    let is_set = |name: &str, value: &Value| {
        name != "managedFields" && !(is_local && name == "namespace") && !is_unset(value)
    };
    let mut fields = metadata.as_object()?.iter();
    if !fields.any(|(name, value)| is_set(name, value)) {
        return None;
    }
    let bad_value = metadata.to_string();
    let detail = if is_local {
        "must be empty except for namespace"
    } else {
        "must be empty"
    };
    let mut error = FieldError::invalid("metadata", metadata, detail);
    error.message = format!("Invalid value: {bad_value}: {detail}");
    Some(error)
}

/// Validates the field and label selectors, each of which has either `rawSelector` or `requirements`.
fn validate_selectors(resource: &Value, errors: &mut Vec<FieldError>) {
    for field in ["fieldSelector", "labelSelector"] {
        let (selector, field_path) = (&resource[field], format!("spec.resourceAttributes.{field}"));
        if selector.is_null() {
            continue;
        }
        let (text, parts) = (&selector["rawSelector"], &selector["requirements"]);
        match (is_unset(text), is_unset(parts)) {
            (false, false) => {
                let detail = "may not specified at the same time as requirements";
                errors.push(FieldError::invalid(
                    format!("{field_path}.rawSelector"),
                    text,
                    detail,
                ));
            }
            (true, true) => {
                let detail = format!(
                    "when {field_path} is specified, requirements or rawSelector is required"
                );
                errors.push(FieldError::required(
                    format!("{field_path}.requirements"),
                    &detail,
                ));
            }
            _ => {}
        }
        for (index, part) in parts.as_array().into_iter().flatten().enumerate() {
            let field_path = format!("{field_path}.requirements[{index}]");
            validate_requirement(part, field == "labelSelector", &field_path, errors);
        }
    }
}

/// Validates one selector requirement. Unknown operators are accepted, because a newer client may send them.
fn validate_requirement(
    part: &Value,
    is_label_selector: bool,
    field_path: &str,
    errors: &mut Vec<FieldError>,
) {
    let (key, values) = (part["key"].as_str().unwrap_or_default(), &part["values"]);
    if is_label_selector {
        for detail in names::qualified_name(key) {
            errors.push(FieldError::invalid(
                format!("{field_path}.key"),
                &key.into(),
                &detail,
            ));
        }
        for (index, value) in values.as_array().into_iter().flatten().enumerate() {
            for detail in names::label_value(value.as_str().unwrap_or_default()) {
                let field_path = format!("{field_path}.values[{index}]");
                errors.push(FieldError::invalid(field_path, value, &detail));
            }
        }
    } else if key.is_empty() {
        errors.push(FieldError::required(
            format!("{field_path}.key"),
            "must be specified",
        ));
    }
    let field_path = format!("{field_path}.values");
    match part["operator"].as_str() {
        Some("In" | "NotIn") if is_unset(values) => {
            let detail = "must be specified when `operator` is 'In' or 'NotIn'";
            errors.push(FieldError::required(field_path, detail));
        }
        Some("Exists" | "DoesNotExist") if !is_unset(values) => {
            let detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
            errors.push(FieldError::forbidden(field_path, detail));
        }
        _ => {}
    }
}
