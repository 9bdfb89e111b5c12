//! Parts of the documents of clouds.

use serde_json::{Map, Value, json};

/// The tag or label by which a cluster names the request that made it. It is nobody's to have in a config.
pub const MARK: &str = "evenkeel-made-by";

/// Tags or labels without the mark; none are `{}`.
pub fn unmarked(tags: &Value) -> Value {
    let mut tags = or(tags, json!({}));
    if let Some(tags) = tags.as_object_mut() {
        tags.remove(MARK);
    }
    tags
}

/// Tags or labels that take the place of others, with the mark that those have.
pub fn marked(mut tags: Value, before: &Value) -> Value {
    if let Some(mark) = before.get(MARK) {
        tags[MARK] = mark.clone();
    }
    tags
}

/// The request that made what has these tags or labels; empty: they do not say.
pub fn made_by(tags: &Value) -> String {
    tags[MARK].as_str().unwrap_or_default().to_owned()
}

/// Puts a value that is there.
pub fn put(out: &mut Map<String, Value>, field: &str, value: Value) {
    if !value.is_null() {
        out.insert(field.to_owned(), value);
    }
}

/// A value, or what its absence means.
pub fn or(value: &Value, absent: Value) -> Value {
    if value.is_null() {
        absent
    } else {
        value.clone()
    }
}

/// An object without its members that are null.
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
