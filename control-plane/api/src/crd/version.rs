//! Validation of a CRD version's printer columns, scale subresource and selectable fields.

use std::collections::HashSet;

use evenkeel_shared::{
    field::{FieldError, FieldErrorKind},
    json::path::JsonPath,
};
use serde_json::Value;

use super::text;
use crate::structural::{JsonType, Props, read};

/// The maximum number of selectable fields per version.
const MAX_SELECTABLE: usize = 8;

pub(super) fn column(column: &Value, path: &str, errors: &mut Vec<FieldError>) {
    const TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
    const FORMATS: [&str; 8] = [
        "byte",
        "date",
        "date-time",
        "double",
        "float",
        "int32",
        "int64",
        "password",
    ];
    if text(column, "/name").is_empty() {
        errors.push(FieldError::required(format!("{path}.name"), ""));
    }
    let type_ = text(column, "/type");
    if type_.is_empty() {
        errors.push(FieldError::required(
            format!("{path}.type"),
            &format!("must be one of {}", TYPES.join(",")),
        ));
    } else if !TYPES.contains(&type_) {
        let why = format!("must be one of {}", TYPES.join(","));
        let path = format!("{path}.type");
        errors.push(FieldError::invalid(path, &type_.into(), &why));
    }
    let format = text(column, "/format");
    if !format.is_empty() && !FORMATS.contains(&format) {
        let why = format!("must be one of {}", FORMATS.join(","));
        let path = format!("{path}.format");
        errors.push(FieldError::invalid(path, &format.into(), &why));
    }
    let json_path = text(column, "/jsonPath");
    if json_path.is_empty() {
        errors.push(FieldError::required(format!("{path}.JSONPath"), ""));
    } else if let Err(why) = check_leading_dot(json_path).and_then(|()| {
        JsonPath::parse(json_path)
            .map_err(|why| why.to_string())
            .map(drop)
    }) {
        errors.push(FieldError::invalid(
            format!("{path}.JSONPath"),
            &json_path.into(),
            &why,
        ));
    }
}

/// Checks that a JSONPath starts with a dot.
fn check_leading_dot(path: &str) -> Result<(), String> {
    if path.is_empty() {
        Err("must not be empty".into())
    } else if path.starts_with('.') {
        Ok(())
    } else {
        Err("must be a simple json path starting with .".into())
    }
}

pub(super) fn scale(scale: &Value, path: &str, errors: &mut Vec<FieldError>) {
    if !scale.is_object() {
        return;
    }
    let is_under = |json_path: &str, parts: &[&str]| {
        parts.iter().any(|part| {
            json_path
                .strip_prefix(part)
                .is_some_and(|rest| rest.starts_with('.'))
        })
    };
    for (field, parts, why) in [
        (
            "specReplicasPath",
            &[".spec"][..],
            "should be a json path under .spec",
        ),
        (
            "statusReplicasPath",
            &[".status"],
            "should be a json path under .status",
        ),
        (
            "labelSelectorPath",
            &[".status", ".spec"],
            "should be a json path under either .spec or .status",
        ),
    ] {
        let json_path = text(scale, &format!("/{field}"));
        let path = format!("{path}.{field}");
        if json_path.is_empty() {
            if field != "labelSelectorPath" {
                errors.push(FieldError::required(path, ""));
            }
        } else if let Err(why) = check_leading_dot(json_path) {
            errors.push(FieldError::invalid(path, &json_path.into(), &why));
        } else if !is_under(json_path, parts) {
            errors.push(FieldError::invalid(path, &json_path.into(), why));
        }
    }
}

pub(super) fn selectable(
    fields: &[Value],
    version: &Value,
    path: &str,
    errors: &mut Vec<FieldError>,
) {
    if fields.len() > MAX_SELECTABLE {
        errors.push(FieldError::too_many(path, fields.len(), MAX_SELECTABLE));
        return;
    }
    let props = read::read(&version["schema"]["openAPIV3Schema"]);
    let mut seen = HashSet::new();
    for (index, field) in fields.iter().enumerate() {
        let path = format!("{path}[{index}].jsonPath");
        let json_path = text(field, "/jsonPath");
        if json_path.is_empty() {
            errors.push(FieldError::required(path, ""));
            continue;
        }
        if !seen.insert(json_path) {
            errors.push(FieldError::duplicate(path, &json_path.into()));
            continue;
        }
        if let Err(why) = check_selectable_path(json_path, &props) {
            errors.push(FieldError {
                kind: FieldErrorKind::Invalid,
                path,
                message: format!("Invalid value: {json_path:?}: {why}"),
            });
        }
    }
}

/// Checks that a path names a string, boolean or integer field, which a field selector can compare.
fn check_selectable_path(path: &str, props: &Props) -> Result<(), String> {
    check_leading_dot(path)?;
    let parsed = JsonPath::parse(path).map_err(|why| format!("is an invalid path: {why}"))?;
    let fields = parsed
        .fields()
        .ok_or("is an invalid path: only fields may be named")?;
    if fields.first() == Some(&"metadata") {
        return Err("must not point to fields in metadata".into());
    }
    let mut current = props;
    for field in &fields {
        let below = current.properties.get(*field);
        current = below.ok_or("is an invalid path: does not refer to a valid field")?;
    }
    match current.type_ {
        Some(JsonType::String | JsonType::Boolean | JsonType::Integer) => Ok(()),
        _ => Err(
            "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are allowed."
                .into(),
        ),
    }
}
