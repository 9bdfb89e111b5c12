//! JSON patch (RFC 6902), as lenient as kube-apiserver: `replace` of an absent member adds it, `copy` from an absent path
//! gives null, `test` of an absent path against null passes, a missing `value` is null, negative list indices count from the
//! end, and anything before the first slash of a path is ignored.

use evenkeel_shared::json::{
    limits::{Extent, MAX_DEPTH},
    parse::untrusted,
    patch::Location,
};
use serde_json::{Map, Value};

use super::PatchError;
use crate::{json_type::expected, request::body};

/// The maximum number of operations in a patch.
pub(crate) const MAX_OPERATIONS: usize = 10_000;
/// The maximum number of bytes of JSON that a patch may copy, or move to a deeper level.
const MAX_COPIED_BYTES: usize = 3 << 20;

/// Applies the patch in a request body.
pub fn apply(object: &Value, text: &[u8]) -> Result<Value, PatchError> {
    let patch = body::json(text)
        .map_err(|error| PatchError::BadRequest(format!("error decoding patch: {error}")))?;
    let operations = match &patch {
        Value::Array(operations) => operations,
        // kube-apiserver decodes null as an empty list of operations.
        Value::Null => return Ok(object.clone()),
        other => return Err(type_error(other, "a list of operations")),
    };
    if let Some(error) = operations.iter().find_map(decode_error) {
        return Err(error);
    }
    if operations.len() > MAX_OPERATIONS {
        return Err(PatchError::TooLarge(format!(
            "Request entity too large: The allowed maximum operations in a JSON patch is {MAX_OPERATIONS}, got {}",
            operations.len()
        )));
    }
    let mut document = Document {
        root: object.clone(),
        copied: 0,
    };
    for operation in operations {
        let fields = operation.as_object().ok_or(PatchError::Rejected)?;
        document
            .apply_operation(fields)
            .ok_or(PatchError::Rejected)?;
    }
    Ok(document.root)
}

fn type_error(found: &Value, wanted: &str) -> PatchError {
    PatchError::BadRequest(format!("error decoding patch: {}", expected(wanted, found)))
}

/// Returns the error for an operation that cannot be decoded.
fn decode_error(operation: &Value) -> Option<PatchError> {
    let fields = match operation {
        Value::Object(fields) => fields,
        // kube-apiserver decodes null as an empty operation, which fails only when it is applied.
        Value::Null => return None,
        other => return Some(type_error(other, "an operation")),
    };
    fields.iter().find_map(|(name, value)| {
        let is_valid = !matches!(name.as_str(), "op" | "path" | "from")
            || value.is_string()
            || value.is_null();
        let into = format!("a string in {name:?}");
        (!is_valid).then(|| type_error(value, &into))
    })
}

/// Returns the paths of the unknown fields in a patch's operations.
pub(super) fn unknown_fields(text: &[u8]) -> Vec<String> {
    let Ok(Value::Array(operations)) = untrusted(text) else {
        return Vec::new();
    };
    let known = ["op", "path", "from", "value"];
    let mut unknown = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        let fields = operation.as_object().into_iter().flatten();
        let names = fields.map(|(name, _)| name.as_str());
        let others = names.filter(|name| !known.contains(name));
        unknown.extend(others.map(|name| format!("[{index}].{name}")));
    }
    unknown
}

/// An object that is being patched.
struct Document {
    root: Value,
    /// The number of bytes copied so far.
    copied: usize,
}

impl Document {
    fn copy(&mut self, path: &str, value: Value) -> Option<()> {
        self.copied += Extent::of(&value).bytes;
        (self.copied <= MAX_COPIED_BYTES).then(|| self.put(path, value, Location::add))?
    }

    /// Writes a value and checks the depth limit each time, because a dozen nested copies would overflow the stack.
    fn put<'a>(
        &'a mut self,
        path: &str,
        value: Value,
        write: fn(Location<'a>, Value) -> Option<()>,
    ) -> Option<()> {
        if path_depth(path) + Extent::of(&value).depth > MAX_DEPTH + 1 {
            return None;
        }
        write(Location::of(&mut self.root, path)?, value)
    }

    /// Applies one operation. Returns `None` if it fails.
    fn apply_operation(&mut self, operation: &Map<String, Value>) -> Option<()> {
        let text = |name: &str| operation.get(name).and_then(Value::as_str);
        let value = || operation.get("value").cloned().unwrap_or_default();
        let (kind, path) = (text("op")?, text("path"));
        match kind {
            "add" => self.put(path?, value(), Location::add),
            "remove" => Location::of(&mut self.root, path?)?.remove().map(drop),
            "replace" if path?.is_empty() => {
                let value = value();
                (value.is_object() || value.is_array()).then(|| self.root = value)
            }
            "replace" => self.put(path?, value(), Location::set),
            "move" => {
                let value = Location::of(&mut self.root, text("from")?)?.remove()?;
                if path_depth(path?) <= path_depth(text("from")?) {
                    return Location::of(&mut self.root, path?)?.add(value);
                }
                self.copy(path?, value)
            }
            "copy" => {
                let value = Location::of(&mut self.root, text("from")?)?.get()?;
                self.copy(path?, value)
            }
            "test" if path?.is_empty() => (self.root == value()).then_some(()),
            "test" => (Location::of(&mut self.root, path?)?.get()? == value()).then_some(()),
            _ => None,
        }
    }
}

fn path_depth(path: &str) -> usize {
    path.matches('/').count()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn run(object: &Value, patch: &Value) -> Result<Value, PatchError> {
        apply(object, patch.to_string().as_bytes())
    }

    #[test]
    fn operations() {
        let object = json!({"a": {"b": 1}, "list": [1, 2]});
        let table = [
            (
                json!([{"op": "add", "path": "/a/c", "value": 2}]),
                Some(json!({"a": {"b": 1, "c": 2}, "list": [1, 2]})),
            ),
            (
                json!([{"op": "add", "path": "/list/-", "value": 3}]),
                Some(json!({"a": {"b": 1}, "list": [1, 2, 3]})),
            ),
            (json!([{"op": "add", "path": "/list/9", "value": 3}]), None),
            (json!([{"op": "add", "path": "/x/y", "value": 3}]), None),
            (json!([{"op": "add", "path": "a", "value": 3}]), None),
            (
                json!([{"op": "add", "path": "x/c", "value": 3}]),
                Some(json!({"a": {"b": 1}, "list": [1, 2], "c": 3})),
            ),
            (
                json!([{"op": "add", "path": "/list/-1", "value": 3}]),
                Some(json!({"a": {"b": 1}, "list": [1, 2, 3]})),
            ),
            (
                json!([{"op": "remove", "path": "/list/-1"}]),
                Some(json!({"a": {"b": 1}, "list": [1]})),
            ),
            (json!([{"op": "remove", "path": "/list/-3"}]), None),
            (json!([{"op": "remove", "path": "/list/-"}]), None),
            (
                json!([{"op": "replace", "path": "/list/01", "value": 3}]),
                Some(json!({"a": {"b": 1}, "list": [1, 3]})),
            ),
            (
                json!([{"op": "add", "path": "/a/c"}]),
                Some(json!({"a": {"b": 1, "c": null}, "list": [1, 2]})),
            ),
            (json!([{"op": "test", "path": "/list", "value": [1]}]), None),
            (json!([null]), None),
            (
                json!([{"op": "replace", "path": "/z", "value": 3}]),
                Some(json!({"a": {"b": 1}, "list": [1, 2], "z": 3})),
            ),
            (
                json!([{"op": "replace", "path": "/list/7", "value": 3}]),
                None,
            ),
            (json!([{"op": "remove", "path": "/z"}]), None),
            (
                json!([{"op": "remove", "path": "/list/0"}]),
                Some(json!({"a": {"b": 1}, "list": [2]})),
            ),
            (
                json!([{"op": "move", "from": "/a/b", "path": "/m"}]),
                Some(json!({"a": {}, "list": [1, 2], "m": 1})),
            ),
            (
                json!([{"op": "copy", "from": "/nope", "path": "/m"}]),
                Some(json!({"a": {"b": 1}, "list": [1, 2], "m": null})),
            ),
            (
                json!([{"op": "test", "path": "/nope", "value": null}]),
                Some(object.clone()),
            ),
            (json!([{"op": "test", "path": "/a/b", "value": 2}]), None),
            (json!([{"op": "bogus", "path": "/a"}]), None),
            (json!([]), Some(object.clone())),
        ];
        for (patch, expected) in table {
            assert_eq!(run(&object, &patch).ok(), expected, "{patch}");
        }
    }

    #[test]
    fn malformed_patches_are_rejected() {
        let object = json!({});
        assert_eq!(
            run(&object, &json!({"op": "add"})),
            Err(PatchError::BadRequest(
                "error decoding patch: expected a list of operations, got object".into()
            ))
        );
        for (patch, text) in [
            (json!([1]), "an operation, got number"),
            (
                json!([{"op": "add", "path": 1}]),
                "a string in \"path\", got number",
            ),
        ] {
            let text = format!("error decoding patch: expected {text}");
            assert_eq!(run(&object, &patch), Err(PatchError::BadRequest(text)));
        }
        assert!(matches!(
            apply(&object, b"nope"),
            Err(PatchError::BadRequest(_))
        ));
        let many = vec![json!({"op": "test", "path": "/a", "value": null}); MAX_OPERATIONS + 1];
        assert!(matches!(
            run(&object, &many.into()),
            Err(PatchError::TooLarge(_))
        ));
    }

    #[test]
    fn copies_do_not_double_without_bound() {
        let object = json!({"a": ["x".repeat(1000)]});
        let mut patch = Vec::new();
        for _ in 0..40 {
            patch.push(json!({"op": "copy", "from": "/a", "path": "/a/-"}));
        }
        assert_eq!(run(&object, &patch.into()), Err(PatchError::Rejected));
    }

    #[test]
    fn operations_cannot_exceed_the_depth_limit() {
        let deep = (0..50).fold(json!({}), |below, _| json!({"a": below}));
        let copies = (0..11).map(
            |round| json!({"op": "copy", "from": "/a", "path": "/a".repeat((50 << round) + 1)}),
        );
        let moves = [
            json!({"op": "add", "path": "/b", "value": deep}),
            json!({"op": "move", "from": "/a", "path": format!("/b{}", "/a".repeat(51))}),
            json!({"op": "move", "from": "/b", "path": "/a"}),
        ];
        let moves = moves.into_iter().cycle().take(3000);
        for (patch, harmless) in [(copies.collect::<Vec<_>>(), 1), (moves.collect(), 3)] {
            let run = |patch: &[Value]| apply(&deep, json!(patch).to_string().as_bytes());
            assert!(run(&patch[..harmless]).is_ok());
            assert_eq!(run(&patch), Err(PatchError::Rejected));
        }
    }
}
