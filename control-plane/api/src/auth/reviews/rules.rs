//! Validation of access reviews. All field errors are reported together.

use evenkeel_shared::{field::FieldError, validate::names};
use serde_json::{Value, json};

use super::access::About;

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
pub(super) fn question(about: &About, body: &Value, namespace: Option<&str>) -> Vec<FieldError> {
    let spec = &body["spec"];
    let (resource, path) = (&spec["resourceAttributes"], &spec["nonResourceAttributes"]);
    let here = matches!(about, About::NamedHere);
    let mut errors = Vec::new();
    let part = |field: &str| path[field].as_str().unwrap_or_default();
    let mut refuse_path = |why: &str| {
        let shown = json!({"Path": part("path"), "Verb": part("verb")});
        errors.push(FieldError::invalid(
            "spec.nonResourceAttributes",
            &shown,
            why,
        ));
    };
    if !resource.is_null() && !path.is_null() {
        refuse_path("cannot be specified in combination with resourceAttributes");
    }
    if here && !path.is_null() {
        refuse_path("disallowed on this kind of request");
    }
    if resource.is_null() && path.is_null() {
        let why = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
        let error = FieldError::invalid("spec.resourceAttributes", &Value::Null, why);
        errors.push(error);
    }
    if !matches!(about, About::Asker) && is_unset(&spec["user"]) && is_unset(&spec["groups"]) {
        let why = "at least one of user or group must be specified";
        errors.push(FieldError::invalid("spec.user", &"".into(), why));
    }
    selectors(resource, &mut errors);
    errors.extend(metadata(&body["metadata"], here));
    let of_resource = resource["namespace"].as_str().unwrap_or_default();
    if here && !resource.is_null() && Some(of_resource) != namespace {
        let (at, why) = (
            "spec.resourceAttributes.namespace",
            "must match metadata.namespace",
        );
        errors.push(FieldError::invalid(at, &of_resource.into(), why));
    }
    errors
}

/// Checks that `metadata` is empty, except for `managedFields` and the namespace of a LocalSubjectAccessReview.
fn metadata(metadata: &Value, here: bool) -> Option<FieldError> {
    let is_set = |name: &str, value: &Value| {
        name != "managedFields" && !(here && name == "namespace") && !is_unset(value)
    };
    let mut fields = metadata.as_object()?.iter();
    if !fields.any(|(name, value)| is_set(name, value)) {
        return None;
    }
    let shown = metadata.to_string();
    let why = if here {
        "must be empty except for namespace"
    } else {
        "must be empty"
    };
    let mut error = FieldError::invalid("metadata", metadata, why);
    error.message = format!("Invalid value: {shown}: {why}");
    Some(error)
}

/// Validates the field and label selectors, each of which has either `rawSelector` or `requirements`.
fn selectors(resource: &Value, errors: &mut Vec<FieldError>) {
    for field in ["fieldSelector", "labelSelector"] {
        let (selector, at) = (&resource[field], format!("spec.resourceAttributes.{field}"));
        if selector.is_null() {
            continue;
        }
        let (text, parts) = (&selector["rawSelector"], &selector["requirements"]);
        match (is_unset(text), is_unset(parts)) {
            (false, false) => {
                let why = "may not specified at the same time as requirements";
                errors.push(FieldError::invalid(format!("{at}.rawSelector"), text, why));
            }
            (true, true) => {
                let why =
                    format!("when {at} is specified, requirements or rawSelector is required");
                errors.push(FieldError::required(format!("{at}.requirements"), &why));
            }
            _ => {}
        }
        for (index, part) in parts.as_array().into_iter().flatten().enumerate() {
            let at = format!("{at}.requirements[{index}]");
            requirement(part, field == "labelSelector", &at, errors);
        }
    }
}

/// Validates one selector requirement. Unknown operators are accepted, because a newer client may send them.
fn requirement(part: &Value, of_labels: bool, at: &str, errors: &mut Vec<FieldError>) {
    let (key, values) = (part["key"].as_str().unwrap_or_default(), &part["values"]);
    if of_labels {
        for why in names::qualified_name(key) {
            errors.push(FieldError::invalid(format!("{at}.key"), &key.into(), &why));
        }
        for (index, value) in values.as_array().into_iter().flatten().enumerate() {
            for why in names::label_value(value.as_str().unwrap_or_default()) {
                let at = format!("{at}.values[{index}]");
                errors.push(FieldError::invalid(at, value, &why));
            }
        }
    } else if key.is_empty() {
        errors.push(FieldError::required(
            format!("{at}.key"),
            "must be specified",
        ));
    }
    let at = format!("{at}.values");
    match part["operator"].as_str() {
        Some("In" | "NotIn") if is_unset(values) => {
            let why = "must be specified when `operator` is 'In' or 'NotIn'";
            errors.push(FieldError::required(at, why));
        }
        Some("Exists" | "DoesNotExist") if !is_unset(values) => {
            let why = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
            errors.push(FieldError::forbidden(at, why));
        }
        _ => {}
    }
}
