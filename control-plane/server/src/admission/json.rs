//! Reads the objects that are admitted.

use serde_json::Value;

/// Returns the items of a JSON list with their indexes.
pub(super) fn items(list: &Value) -> impl Iterator<Item = (usize, &Value)> {
    list.as_array().into_iter().flatten().enumerate()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
