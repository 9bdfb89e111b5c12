//! The JSON encoding of objects, which is the same in the store and on the wire.
//!
//! Every stored object begins with `{"apiVersion":"…","kind":"…","metadata":{`. List items of built-in kinds have no
//! `apiVersion` or `kind`, so they are a slice of the stored bytes. Serving another version only replaces this prefix.

use std::{borrow::Cow, cell::Cell, sync::Arc};

use bytes::{BufMut, Bytes, BytesMut};
use evenkeel_shared::json::parse::{EACH, Path, descend, parse, selects_current};
use evenkeel_store::{Attributes, Body, Handle, Object};
use serde::Deserialize;
use serde_json::{Map, Value, value::RawValue};

use super::meta;
use crate::kind::{Conversion, Kind};

/// Returns the prefix of every encoded object of a kind, such as `{"apiVersion":"v1","kind":"Secret",`.
pub(crate) fn head(kind: &Kind) -> String {
    head_of(&kind.api_version(), kind.kind)
}

fn head_of(api_version: &str, kind: &str) -> String {
    format!("{{\"apiVersion\":\"{api_version}\",\"kind\":\"{kind}\",")
}

/// Encodes an object for the store, without `metadata.resourceVersion`, which the store inserts on commit.
pub fn encode(object: &Value, kind: &Kind) -> Body {
    encode_sparse(object, kind, &[])
}

/// Encodes an object from [`decode_sparse`]. Strings at the `verbatim` paths are JSON that this server wrote, and are copied.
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
    /// The encoding buffer. One copy out of it is cheaper than growing and shrinking a new buffer for each object.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The capacity in bytes above which a thread does not keep its buffer.
const MAX_SCRATCH_BYTES: usize = 64 * 1024;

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
        &descend(verbatim, "metadata"),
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
    if json.capacity() <= MAX_SCRATCH_BYTES {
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
        write_sparse(json, value, &descend(verbatim, name));
    }
}

fn write_sparse(json: &mut Vec<u8>, value: &Value, verbatim: &[Path]) {
    match value {
        Value::String(text) if selects_current(verbatim) => json.extend_from_slice(text.as_bytes()),
        Value::Object(object) if !verbatim.is_empty() => {
            json.push(b'{');
            fields(json, object, &[], verbatim);
            json.push(b'}');
        }
        Value::Array(items) if !verbatim.is_empty() => {
            let verbatim = descend(verbatim, EACH);
            json.push(b'[');
            for (index, item) in items.iter().enumerate() {
                json.extend((index > 0).then_some(b','));
                write_sparse(json, item, &verbatim);
            }
            json.push(b']');
        }
        _ => write(json, value),
    }
}

fn write(json: &mut Vec<u8>, value: &impl serde::Serialize) {
    // Serializing a Value into memory cannot fail: its keys are strings and its numbers are finite.
    let _ = serde_json::to_writer(json, value);
}

/// Returns the labels and fields that selectors match against.
pub(crate) fn attributes(object: &Value, kind: &Kind) -> Attributes {
    let labels = meta::metadata(object)
        .and_then(|metadata| metadata.get("labels"))
        .and_then(Value::as_object)
        .map_or_default(|labels| {
            labels
                .iter()
                .filter_map(|(key, value)| Some((key.as_str().into(), value.as_str()?.into())))
                .collect()
        });
    let mut fields = kind
        .selectable_fields
        .iter()
        .map(|name| {
            let source = kind.field_place(name);
            let value = field(object, source.path);
            let value = if value.is_empty() {
                source.absent.into()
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

/// Returns the value at a dotted path as a string, or an empty string if it is absent or null.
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

/// Decodes the metadata of a stored object's JSON, and does not read what follows it.
pub fn metadata<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Option<T> {
    const FIELD: &[u8] = b"\"metadata\":";
    let start = memchr::memmem::find(json, FIELD)? + FIELD.len();
    T::deserialize(&mut serde_json::Deserializer::from_slice(&json[start..])).ok()
}

/// Returns a stored object's JSON without its managedFields, which are a third of the work of decoding it. An update without them keeps
/// the stored ones.
pub fn without_managed_fields(json: &[u8]) -> Cow<'_, [u8]> {
    const KEY: &[u8] = b"\"managedFields\":";
    #[derive(Deserialize)]
    struct Managed<'a> {
        #[serde(borrow, rename = "managedFields")]
        entries: &'a RawValue,
    }
    let parts = || {
        let entries = metadata::<Managed<'_>>(json)?.entries.get();
        let (before, rest) = json.split_at(entries.as_ptr().addr() - json.as_ptr().addr());
        Some([
            before.strip_suffix(KEY)?,
            rest[entries.len()..].strip_prefix(b",")?,
        ])
    };
    parts().map_or(Cow::Borrowed(json), |parts| parts.concat().into())
}

/// Decodes a stored object in the version of `kind`. The store holds only what this server encoded, so invalid JSON means
/// corruption, and decodes as `null`.
pub(crate) fn decode(object: &Object, kind: &Kind) -> Value {
    decode_sparse(object, kind, &[])
}

/// Decodes like [`decode`], but leaves the values at the `verbatim` paths unparsed, as strings of JSON.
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

/// Returns the conversion of a kind whose stored objects may differ from the served ones.
fn conversion_on_read(kind: &Kind) -> Option<&dyn Conversion> {
    kind.conversion
        .as_deref()
        .filter(|conversion| conversion.changes_what_is_read())
}

/// Converts a stored object to the version of `kind`. Returns the same object if at most its `apiVersion` would differ.
pub(crate) fn served(object: &Arc<Object>, kind: &Kind) -> Arc<Object> {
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

/// Converts the objects of a list like [`served`].
pub(crate) fn serve_all(handles: &mut [Handle], kind: &Kind) {
    if conversion_on_read(kind).is_some() {
        for handle in handles {
            *handle = served(&handle.object(), kind).into();
        }
    }
}

/// Returns a stored object's bytes in the version of `kind`, without copying if that is the storage version.
pub(crate) fn in_version(object: &Arc<Object>, kind: &Kind) -> Bytes {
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

/// Returns a stored object's bytes after `apiVersion` and `kind`, starting at `"metadata":{`.
pub(crate) fn tail(object: &Object) -> &[u8] {
    const METADATA: &[u8] = b"\"metadata\":{";
    let offset = object
        .json
        .windows(METADATA.len())
        .position(|window| window == METADATA)
        .unwrap_or(1);
    &object.json[offset..]
}
