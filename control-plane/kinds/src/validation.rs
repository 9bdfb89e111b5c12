//! Validation that several kinds share: immutable fields, and integer-or-percentage values.

use evenkeel_shared::field::FieldError;
use serde_json::Value;

use crate::{
    field_errors::{FieldErrors, FieldPath},
    json::at,
};

fn pointer(path: &str) -> String {
    format!("/{}", path.replace('.', "/"))
}

/// Returns an error for each of the dotted `paths` whose value changed.
pub(crate) fn immutable(new: &Value, old: &Value, paths: &[&str]) -> Vec<FieldError> {
    let mut errors = FieldErrors::default();
    for path in paths {
        let (now, before) = (at(new, &pointer(path)), at(old, &pointer(path)));
        let (field_path, why) = (FieldPath::Root(path), "field is immutable");
        if now == before {
            continue;
        }
        if now["matchLabels"].is_object() || now["matchExpressions"].is_array() {
            errors.invalid_as(field_path, &now.to_string(), why);
        } else {
            errors.invalid(field_path, now.clone(), why);
        }
    }
    errors.into_vec()
}

/// Parses a percentage: digits followed by `%`.
fn percent(text: &str) -> Option<u64> {
    let digits = text.strip_suffix('%')?;
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| digits.parse().unwrap_or(u64::MAX))
}

/// Returns whether an integer or percentage is zero. An unparsable string counts as zero.
pub(crate) fn is_zero(value: &Value) -> bool {
    let number = |text: &str| percent(text).or_else(|| text.parse().ok());
    value.as_i64() == Some(0)
        || value
            .as_str()
            .is_some_and(|text| number(text).unwrap_or_default() == 0)
}

/// Requires a non-negative integer or a percentage.
pub(crate) fn number_or_percent(value: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if value.as_str().is_some_and(|text| percent(text).is_none()) {
        let why = "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')";
        errors.invalid(at, value.clone(), why);
    } else {
        errors.not_negative(at, value);
    }
}

/// Rejects a percentage above 100%.
pub(crate) fn at_most_100_percent(value: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let percent = value.as_str().and_then(percent);
    if percent.is_some_and(|percent| percent > 100) {
        errors.invalid(at, value.clone(), "must not be greater than 100%");
    }
}

/// Rejects changes to `fields`, and to `immutable` itself, once `immutable` is true (ConfigMap and Secret).
pub(crate) fn immutable_when_marked(new: &Value, old: &Value, fields: &[&str]) -> Vec<FieldError> {
    if old["immutable"] != true {
        return Vec::new();
    }
    let why = "field is immutable when `immutable` is set";
    let mut errors = Vec::new();
    if new["immutable"] != true {
        errors.push(FieldError::forbidden("immutable", why));
    }
    for field in fields {
        if new[*field] != old[*field] {
            errors.push(FieldError::forbidden(*field, why));
        }
    }
    errors
}
