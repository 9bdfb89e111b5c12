//! The bytes that the store keeps and that go on the wire.
//!
//! Every stored object begins `{"apiVersion":"…","kind":"…","metadata":{`. So the items of a list of a built-in kind,
//! which carry neither, are a slice of the stored bytes, and an object in another version differs in its head alone.

use std::{cell::Cell, sync::Arc};

use bytes::{BufMut, Bytes, BytesMut};
use evenkeel_shared::json::parse::{EACH, Path, below, ends, parse};
use evenkeel_store::{Attributes, Body, Object, Resource};
use serde_json::{Map, Value};

use super::meta;
use crate::kind::{Conversion, Kind, Registry};

/// `{"apiVersion":"v1","kind":"Secret",`: how every object of a kind begins.
pub fn head(kind: &Kind) -> String {
    head_of(&kind.api_version(), kind.kind)
}

fn head_of(api_version: &str, kind: &str) -> String {
    format!("{{\"apiVersion\":\"{api_version}\",\"kind\":\"{kind}\",")
}

/// Encodes an object for the store. `metadata.resourceVersion` is left out: the commit knows it.
pub fn encode(object: &Value, kind: &Kind) -> Body {
    encode_sparse(object, kind, &[])
}

/// The same for what came of [`decode_sparse`]. Strings at these paths are JSON that this server wrote.
pub(crate) fn encode_sparse(object: &Value, kind: &Kind, verbatim: &[Path]) -> Body {
    match &kind.conversion {
        None => encode_as(object, kind, &head(kind), verbatim),
        Some(conversion) => {
            let mut stored = object.clone();
            conversion.store(&mut stored);
            let head = head_of(conversion.storage_version(), kind.kind);
            encode_as(&stored, kind, &head, verbatim)
        }
    }
}

thread_local! {
    /// Where objects are encoded. Growing a new buffer for each, and cutting it to size, costs more than one copy.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A thread keeps no larger one.
const LARGEST_SCRATCH: usize = 64 * 1024;

fn encode_as(object: &Value, kind: &Kind, head: &str, verbatim: &[Path]) -> Body {
    let mut json = SCRATCH.take();
    json.clear();
    json.extend_from_slice(head.as_bytes());
    json.extend_from_slice(b"\"metadata\":{");
    let version_at = json.len();
    let empty = Map::new();
    let metadata = meta::metadata(object).unwrap_or(&empty);
    fields(
        &mut json,
        metadata,
        &["resourceVersion"],
        &below(verbatim, "metadata"),
    );
    json.push(b'}');
    if let Some(object) = object.as_object() {
        let mark = json.len();
        json.push(b',');
        fields(
            &mut json,
            object,
            &["apiVersion", "kind", "metadata"],
            verbatim,
        );
        if json.len() == mark + 1 {
            json.truncate(mark);
        }
    }
    json.push(b'}');
    let exact = json.clone();
    if json.capacity() <= LARGEST_SCRATCH {
        SCRATCH.set(json);
    }
    Body {
        json: exact,
        version_at,
        attributes: attributes(object, kind),
    }
}

fn fields(json: &mut Vec<u8>, object: &Map<String, Value>, without: &[&str], verbatim: &[Path]) {
    let mut first = true;
    for (name, value) in object {
        if without.contains(&name.as_str()) {
            continue;
        }
        if !first {
            json.push(b',');
        }
        first = false;
        write(json, name);
        json.push(b':');
        write_sparse(json, value, &below(verbatim, name));
    }
}

fn write_sparse(json: &mut Vec<u8>, value: &Value, verbatim: &[Path]) {
    match value {
        Value::String(text) if ends(verbatim) => json.extend_from_slice(text.as_bytes()),
        Value::Object(object) if !verbatim.is_empty() => {
            json.push(b'{');
            fields(json, object, &[], verbatim);
            json.push(b'}');
        }
        Value::Array(items) if !verbatim.is_empty() => {
            let verbatim = below(verbatim, EACH);
            json.push(b'[');
            for (place, item) in items.iter().enumerate() {
                json.extend((place > 0).then_some(b','));
                write_sparse(json, item, &verbatim);
            }
            json.push(b']');
        }
        _ => write(json, value),
    }
}

fn write(json: &mut Vec<u8>, value: &impl serde::Serialize) {
    // Writing a Value into memory has no way to fail: its keys are text and its numbers are finite.
    let _ = serde_json::to_writer(json, value);
}

/// What selectors look at.
pub fn attributes(object: &Value, kind: &Kind) -> Attributes {
    let labels = meta::metadata(object)
        .and_then(|metadata| metadata.get("labels"))
        .and_then(Value::as_object)
        .map(|labels| {
            labels
                .iter()
                .filter_map(|(key, value)| Some((key.as_str().into(), value.as_str()?.into())))
                .collect()
        })
        .unwrap_or_default();
    let mut fields = kind
        .selectable_fields
        .iter()
        .map(|name| {
            let place = kind.field_place(name);
            let value = field(object, place.path);
            let value = if value.is_empty() {
                place.absent.into()
            } else {
                value.into()
            };
            ((*name).into(), value)
        })
        .collect::<Vec<(Box<str>, Box<str>)>>();
    fields.sort();
    Attributes {
        labels,
        fields: fields.into(),
    }
}

/// The text of a dotted path; empty when there is nothing.
pub(crate) fn field(object: &Value, path: &str) -> String {
    let value = path
        .split('.')
        .try_fold(object, |value, part| value.get(part));
    match value {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}

/// What the store needs to know of objects that it loads from disk.
pub fn attributes_of(registry: Arc<Registry>) -> evenkeel_store::AttributesOf {
    Arc::new(move |resource: &Resource, json: &[u8]| {
        let table = registry.table();
        let (Some(kind), Ok(object)) = (
            table.find_resource(resource),
            serde_json::from_slice::<Value>(json),
        ) else {
            return Attributes::default();
        };
        attributes(&object, kind)
    })
}

/// A stored object as a value, in the version of `kind`. What the store holds was encoded by this server; anything else
/// there is a damaged store and reads as `null`.
pub fn decode(object: &Object, kind: &Kind) -> Value {
    decode_sparse(object, kind, &[])
}

/// The same, with what is at these paths as strings of JSON.
pub(crate) fn decode_sparse(object: &Object, kind: &Kind, verbatim: &[Path]) -> Value {
    let mut value = parse(&object.json, verbatim).map_or(Value::Null, |parsed| parsed.value);
    if let Some(conversion) = conversion_on_read(kind) {
        conversion.read(&mut value);
    }
    if !object.json.starts_with(head(kind).as_bytes())
        && let Some(fields) = value.as_object_mut()
    {
        fields.insert("apiVersion".into(), kind.api_version().into());
        fields.insert("kind".into(), kind.kind.into());
    }
    value
}

/// The conversion of a kind whose stored objects may differ from what it serves.
fn conversion_on_read(kind: &Kind) -> Option<&dyn Conversion> {
    kind.conversion
        .as_deref()
        .filter(|conversion| conversion.changes_what_is_read())
}

/// A stored object as the version of `kind` has it: the same one, unless that may differ in more than its
/// `apiVersion`.
pub fn served(object: &Arc<Object>, kind: &Kind) -> Arc<Object> {
    if conversion_on_read(kind).is_none() {
        return Arc::clone(object);
    }
    let value = decode(object, kind);
    let body = encode_as(&value, kind, &head(kind), &[]);
    let (key, revision, created) = (object.key.clone(), object.revision, object.created);
    let mut served = Object::assemble(key, body, revision, created);
    served.attributes = Arc::clone(&object.attributes);
    Arc::new(served)
}

/// A stored object's bytes in the version of `kind`: the stored bytes themselves when that is the stored version.
pub fn in_version(object: &Arc<Object>, kind: &Kind) -> Bytes {
    let (object, head) = (served(object, kind), head(kind));
    if object.json.starts_with(head.as_bytes()) {
        return object.json.clone();
    }
    let tail = tail(&object);
    let mut json = BytesMut::with_capacity(head.len() + tail.len());
    json.put_slice(head.as_bytes());
    json.put_slice(tail);
    json.freeze()
}

/// A stored object's bytes behind `apiVersion` and `kind`: `"metadata":{…`.
pub fn tail(object: &Object) -> &[u8] {
    const METADATA: &[u8] = b"\"metadata\":{";
    let place = object
        .json
        .windows(METADATA.len())
        .position(|window| window == METADATA)
        .unwrap_or(1);
    &object.json[place..]
}
