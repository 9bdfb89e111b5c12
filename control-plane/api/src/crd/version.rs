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
    } else if let Err(why) = dotted(json_path).and_then(|()| {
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
fn dotted(path: &str) -> Result<(), String> {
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
    let below = |place: &str, parts: &[&str]| {
        parts.iter().any(|part| {
            place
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
        let place = text(scale, &format!("/{field}"));
        let path = format!("{path}.{field}");
        if place.is_empty() {
            if field != "labelSelectorPath" {
                errors.push(FieldError::required(path, ""));
            }
        } else if let Err(why) = dotted(place) {
            errors.push(FieldError::invalid(path, &place.into(), &why));
        } else if !below(place, parts) {
            errors.push(FieldError::invalid(path, &place.into(), why));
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
        let place = text(field, "/jsonPath");
        if place.is_empty() {
            errors.push(FieldError::required(path, ""));
            continue;
        }
        if !seen.insert(place) {
            errors.push(FieldError::duplicate(path, &place.into()));
            continue;
        }
        if let Err(why) = leads_to_scalar(place, &props) {
            errors.push(FieldError {
                kind: FieldErrorKind::Invalid,
                path,
                message: format!("Invalid value: {place:?}: {why}"),
            });
        }
    }
}

/// Checks that a path names a string, boolean or integer field, which a field selector can compare.
fn leads_to_scalar(path: &str, props: &Props) -> Result<(), String> {
    dotted(path)?;
    let parsed = JsonPath::parse(path).map_err(|why| format!("is an invalid path: {why}"))?;
    let fields = parsed
        .fields()
        .ok_or("is an invalid path: only fields may be named")?;
    if fields.first() == Some(&"metadata") {
        return Err("must not point to fields in metadata".into());
    }
    let mut place = props;
    for field in &fields {
        let below = place.properties.get(*field);
        place = below.ok_or("is an invalid path: does not refer to a valid field")?;
    }
    match place.type_ {
        Some(JsonType::Text | JsonType::Boolean | JsonType::Integer) => Ok(()),
        _ => Err(
            "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are allowed."
                .into(),
        ),
    }
}
