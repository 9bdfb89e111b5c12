//! Fuzz targets: the invariants of every parser that handles network input. Each function takes arbitrary bytes. Property
//! tests call them on every run, and libFuzzer calls them from `tests/fuzz`.

use std::sync::LazyLock;

use evenkeel_api::{
    crd,
    patch::{
        ApplyError, FieldSet, Manager, PatchError, apply as server_side, strategic, track_update,
    },
    protobuf,
    request::{
        accept::Accept,
        body, path,
        path::Route,
        query::{ListOptions, Query, WriteOptions},
        token::ContinueToken,
    },
    schema::{Schemas, TypeRef},
};
use evenkeel_shared::{
    quantity::Quantity,
    selector::{FieldSelector, LabelSelector},
};
use jiff::Timestamp;
use serde_json::{Value, json};

/// How much larger a patched document may be than the document and its patch.
const MAX_GROWTH_FACTOR: usize = 64;

/// The merge schemas of a built-in kind, and of a CRD with every type of list and map.
static TYPES: LazyLock<[TypeRef; 2]> = LazyLock::new(|| {
    let builtin = Schemas::from_gzip(include_bytes!("../data/api-vectors/merge-schema.json.gz"))
        .ok()
        .and_then(|schemas| schemas.kind("apps/v1", "Deployment"))
        .expect("the merge schema of Deployments");
    let text = json!({"type": "string"});
    let keyed = json!({"type": "object", "required": ["k"], "properties": {
        "k": text, "j": {"type": "integer", "default": 1}, "v": text,
        "in": {"type": "array", "x-kubernetes-list-type": "set", "items": text}}});
    let custom = TypeRef::structural(
        &json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {
        "map": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k", "j"], "items": keyed},
        "set": {"type": "array", "x-kubernetes-list-type": "set", "items": text},
        "list": {"type": "array", "items": keyed},
        "atom": {"type": "object", "x-kubernetes-map-type": "atomic", "properties": {"a": text, "b": text}},
        "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
        "texts": {"type": "object", "additionalProperties": text},
        "either": {"x-kubernetes-int-or-string": true}}},
        "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}),
    );
    [builtin, custom]
});

/// Checks that a parsed URL path has no empty segments.
pub fn path(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    if let Some(Route::Resource(found)) = path::parse(text)
        && !found.malformed
    {
        assert!(
            !found.resource.is_empty() && !found.version.is_empty(),
            "{text:?}: {found:?}"
        );
        for part in [&found.namespace, &found.name, &found.subresource]
            .into_iter()
            .flatten()
        {
            assert!(!part.is_empty(), "{text:?}: {found:?}");
        }
    }
}

/// Checks that parsing a query, its options and an `Accept` header does not panic.
pub fn query(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let query = Query::parse(text);
    for watch in [false, true] {
        let _ = ListOptions::parse(&query, watch);
    }
    for apply in [None, Some(false), Some(true)] {
        let _ = WriteOptions::parse(&query, "Thing", apply);
    }
    let _ = Accept::parse(text);
}

/// Checks that an empty selector matches everything, and that a selector for one name matches no other.
pub fn selector(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    if let Ok(labels) = LabelSelector::parse(text) {
        let matches = labels.matches(|_| Some("1")) || labels.matches(|_| None);
        assert!(matches || !labels.is_empty(), "{text:?}");
    }
    if let Ok(fields) = FieldSelector::parse(text) {
        assert!(fields.matches(|_| "") || !fields.is_empty(), "{text:?}");
        if let Some(name) = fields.required("metadata.name") {
            assert!(
                !fields.matches(|_| "/") || name == "/",
                "{text:?} matches a name other than {name}"
            );
        }
    }
}

/// Checks that the JSON and YAML body parsers do not panic.
pub fn object(bytes: &[u8]) {
    let _ = body::json(bytes);
    let _ = body::yaml(bytes);
}

/// Checks that a JSON patch or merge patch cannot grow a document without bound. The input is a document and a patch,
/// separated by the first newline.
pub fn json_patch(bytes: &[u8]) {
    let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
        return;
    };
    let (document, patch) = (&bytes[..end], &bytes[end + 1..]);
    let Ok(document) = serde_json::from_slice::<Value>(document) else {
        return;
    };
    if let Ok(patched) = evenkeel_api::patch::json::apply(&document, patch) {
        let size = patched.to_string().len();
        assert!(
            size <= bytes.len() * MAX_GROWTH_FACTOR + 1024 * 1024,
            "{} bytes became {size}",
            bytes.len()
        );
    }
    if let Ok(patch) = serde_json::from_slice::<Value>(patch) {
        let merged = evenkeel_api::patch::merge::apply(&document, patch);
        assert!(
            merged.to_string().len() <= bytes.len() * 6 + 2,
            "a merge is no larger than both"
        );
    }
}

/// Parses two JSON documents that are separated by the first newline.
fn parse_two_documents(bytes: &[u8]) -> Option<(Value, Value)> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    let read = |bytes: &[u8]| body::json(bytes).ok();
    Some((read(&bytes[..end])?, read(&bytes[end + 1..])?))
}

/// Checks that fieldsV1 survives a round trip and obeys the laws of set algebra. The input is one set, or two that are
/// separated by the first newline.
pub fn fields(bytes: &[u8]) {
    let end = bytes.iter().position(|byte| *byte == b'\n');
    let (first, second) = bytes.split_at(end.unwrap_or(bytes.len()));
    let read = |bytes: &[u8]| FieldSet::from_fields_v1(&body::json(bytes).ok()?).ok();
    let Some(a) = read(first) else {
        return;
    };
    let b = read(second.get(1..).unwrap_or_default()).unwrap_or_default();
    for set in [&a, &b] {
        let written = set.to_fields_v1();
        let again = FieldSet::from_fields_v1(&written).expect("encoded fieldsV1 must decode again");
        assert_eq!(again.to_fields_v1(), written);
        assert_eq!(&again, set, "{written}");
    }
    let union = a.union(&b);
    assert_eq!(union, b.union(&a), "union is commutative");
    assert_eq!(union.union(&a), union, "union is idempotent");
    assert!(a.is_subset(&union) && b.is_subset(&union));
    let common = a.intersection(&b);
    assert!(common.is_subset(&a) && common.is_subset(&b));
    assert!(a.clone().difference(&a).is_empty() && a.clone().without(&a).is_empty());
    assert_eq!(
        a.clone().difference(&b).union(&common),
        a,
        "difference and intersection partition a set"
    );
    assert!(a.difference(&b).intersection(&b).is_empty());
}

fn manager(name: &str, api_version: &str) -> Manager {
    Manager {
        name: name.into(),
        subresource: None,
        api_version: api_version.into(),
        now: Timestamp::UNIX_EPOCH,
        has_status: true,
        kept_by_status: &["labels"],
    }
}

/// Checks that server-side apply is idempotent and that a forced apply never conflicts. The input is a stored object and a
/// configuration, separated by the first newline.
pub fn apply(bytes: &[u8]) {
    let Some((live, config)) = parse_two_documents(bytes) else {
        return;
    };
    for ty in TYPES.iter() {
        for live in [None, Some(&live)] {
            let run = |live: Option<&Value>, name: &str, force: bool| {
                server_side::apply(
                    ty,
                    live,
                    &config,
                    &manager(name, "apps/v1"),
                    force,
                    &|_| (),
                    &|_| None,
                )
            };
            let _ = run(live, "other", false);
            match run(live, "one", true) {
                Err(ApplyError::Conflicts(conflicts)) => {
                    panic!("a forced apply conflicts: {conflicts:?}")
                }
                Err(ApplyError::Invalid(PatchError::Rejected | PatchError::TooLarge(_))) => {
                    panic!("an apply returned a JSON patch error")
                }
                Err(ApplyError::Invalid(_)) => {}
                // As in kube-apiserver, a configuration without fields owns nothing, so the object stays untracked.
                Ok(once) if !owns(&once, "one") => {}
                Ok(once) => {
                    let again = |object: &Value| {
                        run(Some(object), "one", false)
                            .unwrap_or_else(|error| panic!("a repeated apply failed: {error}"))
                    };
                    let twice = again(&once);
                    // The first apply normalizes managedFields that a client wrote.
                    let tidy = live.is_none_or(|live| live["metadata"]["managedFields"].is_null());
                    assert!(
                        !tidy || without_managed_fields(&twice) == without_managed_fields(&once),
                        "a repeated apply changes {once} to {twice}"
                    );
                    assert_eq!(again(&twice), twice, "a repeated apply changes ownership");
                }
            }
        }
    }
}

/// Returns an object without its managedFields.
fn without_managed_fields(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("managedFields");
    }
    object
}

fn owns(object: &Value, manager: &str) -> bool {
    let entries = object["metadata"]["managedFields"].as_array();
    entries
        .into_iter()
        .flatten()
        .any(|entry| entry["manager"] == manager && entry["operation"] == "Apply")
}

/// Checks that creates and updates store valid managedFields, whatever a client writes there. The input is an object and its
/// next state, separated by the first newline.
pub fn update(bytes: &[u8]) {
    let Some((first, second)) = parse_two_documents(bytes) else {
        return;
    };
    for ty in TYPES.iter() {
        let (mut old, mut new) = (first.clone(), second.clone());
        track_update(ty, None, &mut old, &manager("one", "apps/v1"));
        track_update(ty, Some(&old), &mut new, &manager("two", "apps/v1"));
        for object in [&old, &new] {
            let entries = object["metadata"]["managedFields"].as_array();
            for entry in entries.into_iter().flatten() {
                let fields = FieldSet::from_fields_v1(&entry["fieldsV1"]);
                assert!(fields.is_ok(), "{entry} cannot be read");
            }
        }
    }
}

/// Checks that a strategic merge patch cannot grow an object without bound. The input is an object and a patch, separated by
/// the first newline.
pub fn strategic_merge(bytes: &[u8]) {
    let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
        return;
    };
    let (Ok(object), Ok(patch)) = (
        body::json(&bytes[..end]),
        strategic::parse(&bytes[end + 1..]),
    ) else {
        return;
    };
    for ty in TYPES.iter() {
        match strategic::apply(ty, &object, &patch) {
            Ok(merged) => assert!(
                merged.to_string().len() <= bytes.len() * 6 + 64,
                "a merge is no larger than both: {merged}"
            ),
            Err(PatchError::Internal(_) | PatchError::BadRequest(_)) => {}
            Err(error) => panic!("a merge returned a JSON patch error: {error:?}"),
        }
    }
}

/// Checks that a printed quantity parses to the same amount. The text may change: as in kube-apiserver, `62.5Ki` is printed
/// as `64000`, and that as `64k`.
pub fn quantity(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let Ok(amount) = text.parse::<Quantity>() else {
        return;
    };
    let printed = amount.to_string();
    let again = printed
        .parse::<Quantity>()
        .unwrap_or_else(|error| panic!("{text:?} is printed {printed:?}: {error}"));
    assert_eq!(again, amount, "{text:?} is printed {printed:?}");
    let _ = (amount.value(), amount.milli_value());
    assert_eq!(amount.minus(amount), Quantity::ZERO, "{text:?}");
    let _ = amount.plus(amount).times(u32::MAX).to_string();
}

/// Checks that a continue token survives a round trip.
pub fn token(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    if let Ok(token) = ContinueToken::decode(text) {
        assert_eq!(
            ContinueToken::decode(&token.encode()).as_ref(),
            Ok(&token),
            "{text:?}"
        );
    }
}

/// Checks that decoding protobuf messages of built-in kinds does not panic.
pub fn message(bytes: &[u8]) {
    let _ = protobuf::object(bytes);
    let _ = protobuf::delete_options(bytes);
    // Also decode without an envelope, because random input never spells a kind's name.
    for (version, kind) in [
        ("apps/v1", "Deployment"),
        ("apiextensions.k8s.io/v1", "CustomResourceDefinition"),
    ] {
        let decoder = protobuf::Decoder::of(version, kind).expect("a built-in kind");
        let _ = decoder.decode(bytes);
    }
}

/// Checks that an accepted CEL validation rule terminates on any object. The input is a rule and an object, separated by the
/// first newline.
pub fn cel(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let (Some(rule), Some(object)) = (parts.next(), parts.next()) else {
        return;
    };
    let (Ok(rule), Ok(spec)) = (std::str::from_utf8(rule), body::json(object)) else {
        return;
    };
    let schema = schema_with_rule(rule, None);
    if !admit(&schema) {
        return;
    }
    let schema = crd::Schema::read(&schema);
    let object = json!({"spec": spec});
    if schema.check(&object).is_empty() {
        let _ = schema.check_rules(&object, None);
        let _ = schema.check_rules(&object, Some(&object));
    }
}

/// Checks that validating a CRD schema, and an object against it, does not panic. The input is an `openAPIV3Schema` and an
/// object, separated by the first newline.
pub fn schema(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let part = |bytes: Option<&[u8]>| serde_json::from_slice::<Value>(bytes.unwrap_or_default());
    let (Ok(schema), object) = (part(parts.next()), part(parts.next())) else {
        return;
    };
    admit(&schema);
    if let Ok(object) = object {
        let _ = crd::Schema::read(&schema).check(&object);
    }
}

/// Checks that compiling any text as a CEL rule or `messageExpression` does not panic.
pub fn rule(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes) {
        admit(&schema_with_rule(text, None));
        admit(&schema_with_rule("true", Some(text)));
    }
}

/// Returns a schema with fields of many types and one CEL rule, with an optional `messageExpression`.
fn schema_with_rule(rule: &str, message: Option<&str>) -> Value {
    let mut rule = json!({"rule": rule});
    if let Some(message) = message {
        rule["messageExpression"] = message.into();
    }
    json!({
        "type": "object", "properties": {"spec": {"type": "object",
            "properties": {"n": {"type": "integer"}, "s": {"type": "string", "maxLength": 64},
                "l": {"type": "array", "maxItems": 8, "items": {"type": "string", "maxLength": 64}},
                "d": {"type": "string", "format": "duration", "maxLength": 64}, "x": {"type": "number"},
                "m": {"type": "object", "maxProperties": 8, "additionalProperties": {"type": "integer"}}},
            "x-kubernetes-validations": [rule]}},
    })
}

/// Defaults and validates a CRD with this schema as the server does, and returns whether it is accepted.
fn admit(schema: &Value) -> bool {
    let mut definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "things.example.org"},
        "spec": {"group": "example.org", "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]},
    });
    let kind = crd::kind(None);
    kind.strategy.default(&mut definition);
    let mut errors = Vec::new();
    kind.strategy.check(&definition, None, &mut errors);
    errors.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If every rule were rejected, [`cel`] would never evaluate one.
    #[test]
    fn a_plain_rule_is_admitted_and_runs() {
        let schema = schema_with_rule("self.n > 1 && self.m.all(k, k != 'x')", None);
        assert!(admit(&schema));
        let schema = crd::Schema::read(&schema);
        let object = json!({"spec": {"n": 1, "m": {}}});
        assert_eq!(schema.check(&object), []);
        assert_eq!(schema.check_rules(&object, None).len(), 1);
        assert!(!admit(&schema_with_rule("true", Some("1"))));
        assert!(admit(&schema_with_rule("true", Some("'no: ' + self.s"))));
    }
}
