//! JSON merge patch (RFC 7386).

use serde_json::{Map, Value};

use super::PatchError;
use crate::{json_type::type_name, request::body};

/// Parses a patch from a request body, which must be a JSON object.
pub fn parse(text: &[u8]) -> Result<Value, PatchError> {
    let patch = body::json(text)
        .map_err(|error| PatchError::BadRequest(format!("error decoding patch: {error}")))?;
    match patch {
        Value::Object(_) => Ok(patch),
        Value::Null => Err(PatchError::BadRequest("Invalid JSON Patch".into())),
        other => Err(PatchError::BadRequest(format!(
            "error decoding patch: expected an object, got {}",
            type_name(&other)
        ))),
    }
}

/// Merges `patch` into `object`: objects are merged by key, null deletes, and any other value replaces. As in kube-apiserver,
/// null fields in the elements of a new list are dropped. Only the parts of `object` that remain are copied.
pub fn apply(object: &Value, patch: Value) -> Value {
    let (fields, patch) = match (object, patch) {
        (Value::Object(fields), Value::Object(patch)) => (fields, patch),
        (_, mut new) => {
            drop_nulls(&mut new);
            return new;
        }
    };
    let mut out = fields
        .iter()
        .filter(|(name, _)| !patch.contains_key(*name))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect::<Map<_, _>>();
    for (name, value) in patch {
        if value.is_null() {
            continue;
        }
        let merged = apply(fields.get(&name).unwrap_or(&Value::Null), value);
        out.insert(name, merged);
    }
    Value::Object(out)
}

fn drop_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        Value::Object(fields) => fields.retain(|_, value| {
            drop_nulls(value);
            !value.is_null()
        }),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn examples_of_the_rfc() {
        let table = [
            (json!({"a": "b"}), json!({"a": "c"}), json!({"a": "c"})),
            (
                json!({"a": "b"}),
                json!({"b": "c"}),
                json!({"a": "b", "b": "c"}),
            ),
            (json!({"a": "b"}), json!({"a": null}), json!({})),
            (
                json!({"a": "b", "b": "c"}),
                json!({"a": null}),
                json!({"b": "c"}),
            ),
            (json!({"a": ["b"]}), json!({"a": "c"}), json!({"a": "c"})),
            (json!({"a": "c"}), json!({"a": ["b"]}), json!({"a": ["b"]})),
            (
                json!({"a": {"b": "c"}}),
                json!({"a": {"b": "d", "c": null}}),
                json!({"a": {"b": "d"}}),
            ),
            (
                json!({"a": [{"b": "c"}]}),
                json!({"a": [1]}),
                json!({"a": [1]}),
            ),
            (
                json!({"a": 1}),
                json!({"a": [{"b": null, "c": [{"d": null}]}, null]}),
                json!({"a": [{"c": [{}]}, null]}),
            ),
            (
                json!({"e": null}),
                json!({"a": 1}),
                json!({"e": null, "a": 1}),
            ),
            (
                json!({}),
                json!({"a": {"bb": {"ccc": null}}}),
                json!({"a": {"bb": {}}}),
            ),
        ];
        for (object, patch, expected) in table {
            assert_eq!(
                apply(&object, patch.clone()),
                expected,
                "{object} with {patch}"
            );
        }
    }

    #[test]
    fn only_objects_are_patches() {
        for (body, text) in [
            ("[]", "error decoding patch: expected an object, got array"),
            (
                "\"x\"",
                "error decoding patch: expected an object, got string",
            ),
            ("null", "Invalid JSON Patch"),
        ] {
            assert_eq!(
                parse(body.as_bytes()),
                Err(PatchError::BadRequest(text.into()))
            );
        }
        assert!(parse(b"{bad").is_err());
        assert!(parse(b"").is_err());
    }
}
