//! Helpers for the JSON objects of cloud APIs.

use serde_json::{Map, Value, json};

/// The tag or label that holds the token of the request that created a cluster. It never appears in a config.
pub const MARK: &str = "evenkeel-made-by";

/// Returns tags or labels without the creator tag. Null becomes `{}`.
pub fn unmarked(tags: &Value) -> Value {
    let mut tags = or(tags, json!({}));
    if let Some(tags) = tags.as_object_mut() {
        tags.remove(MARK);
    }
    tags
}

/// Copies the creator tag from `before` into the tags or labels that replace them.
pub fn marked(mut tags: Value, before: &Value) -> Value {
    if let Some(mark) = before.get(MARK) {
        tags[MARK] = mark.clone();
    }
    tags
}

/// Returns the token in the creator tag, or an empty string if the tag is missing.
pub fn made_by(tags: &Value) -> String {
    tags[MARK].as_str().unwrap_or_default().to_owned()
}

/// Inserts `value` unless it is null.
pub fn put(out: &mut Map<String, Value>, field: &str, value: Value) {
    if !value.is_null() {
        out.insert(field.to_owned(), value);
    }
}

/// Returns `value`, or `absent` if it is null.
pub fn or(value: &Value, absent: Value) -> Value {
    if value.is_null() {
        absent
    } else {
        value.clone()
    }
}

/// Removes the null fields of an object.
pub fn without_nulls(mut value: Value) -> Value {
    if let Some(members) = value.as_object_mut() {
        members.retain(|_, member| !member.is_null());
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_stays_there_and_is_not_shown() {
        let there = json!({"a": "1", MARK: "t"});
        assert_eq!(made_by(&there), "t");
        assert_eq!(made_by(&json!(null)), "");
        assert_eq!(unmarked(&there), json!({"a": "1"}));
        assert_eq!(unmarked(&json!(null)), json!({}));
        assert_eq!(
            marked(json!({"b": "2"}), &there),
            json!({"b": "2", MARK: "t"})
        );
        assert_eq!(marked(json!({}), &json!(null)), json!({}));
    }
}
