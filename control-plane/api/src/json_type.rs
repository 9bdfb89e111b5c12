//! The names of JSON types in error messages.

use serde_json::Value;

/// Returns the name of a value's JSON type.
pub(crate) fn type_name(value: &Value) -> String {
    match value {
        Value::Null => "null".into(),
        Value::Bool(_) => "bool".into(),
        Value::Number(_) => "number".into(),
        Value::String(_) => "string".into(),
        Value::Array(_) => "array".into(),
        Value::Object(_) => "object".into(),
    }
}

/// Describes a value of the wrong type. It names only the type, since the value may be secret.
pub(crate) fn expected(wanted: &str, found: &Value) -> String {
    format!("expected {wanted}, got {}", type_name(found))
}
