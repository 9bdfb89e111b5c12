//! Helpers for the JSON objects of cloud APIs.

use serde_json::{Map, Value, json};

/// The tag or label that holds the token of the request that created a cluster. It never appears in a config.
pub(crate) const CREATOR_TAG: &str = "evenkeel-made-by";

/// Returns tags or labels without the creator tag. Null becomes `{}`.
pub(crate) fn without_creator_tag(tags: &Value) -> Value {
    let mut tags = value_or(tags, json!({}));
    if let Some(tags) = tags.as_object_mut() {
        tags.remove(CREATOR_TAG);
    }
    tags
}

/// Copies the creator tag from `before` into the tags or labels that replace them.
pub(crate) fn with_creator_tag(mut tags: Value, before: &Value) -> Value {
    if let Some(mark) = before.get(CREATOR_TAG) {
        tags[CREATOR_TAG] = mark.clone();
    }
    tags
}

/// Returns the token in the creator tag, or an empty string if the tag is missing.
pub(crate) fn creator_token(tags: &Value) -> String {
    tags[CREATOR_TAG].as_str().unwrap_or_default().to_owned()
}

/// Inserts `value` unless it is null.
pub(crate) fn put(out: &mut Map<String, Value>, field: &str, value: Value) {
    if !value.is_null() {
        out.insert(field.to_owned(), value);
    }
}

/// Returns `value`, or `absent` if it is null.
pub(crate) fn value_or(value: &Value, absent: Value) -> Value {
    if value.is_null() {
        absent
    } else {
        value.clone()
    }
}

/// Removes the null fields of an object.
pub(crate) fn without_nulls(mut value: Value) -> Value {
    if let Some(members) = value.as_object_mut() {
        members.retain(|_, member| !member.is_null());
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_creator_tag_is_preserved_and_hidden() {
        let there = json!({"a": "1", CREATOR_TAG: "t"});
        assert_eq!(creator_token(&there), "t");
        assert_eq!(creator_token(&json!(null)), "");
        assert_eq!(without_creator_tag(&there), json!({"a": "1"}));
        assert_eq!(without_creator_tag(&json!(null)), json!({}));
        assert_eq!(
            with_creator_tag(json!({"b": "2"}), &there),
            json!({"b": "2", CREATOR_TAG: "t"})
        );
        assert_eq!(with_creator_tag(json!({}), &json!(null)), json!({}));
    }
}
