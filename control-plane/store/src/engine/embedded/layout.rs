//! The on-disk format of the embedded store. All numbers are little-endian.
//!
//! | table | key | value |
//! |---|---|---|
//! | `meta` | name | `magic`, `format` (u32), `revision` (u64), `floor` (u64) |
//! | `objects` | resource, 0, path | created (u64), revision (u64), offset of the revision (u32), JSON without it |
//! | `deletions` | revision | length of the key (u32), key, then as in `objects` |
//! | `state` | name | a blob |
//!
//! There is no change log. Each live object carries the revision of its last change, so `objects` and `deletions` are enough to
//! find what changed since a revision. A write therefore touches two B-tree leaves: the object's, and the `meta` leaf, which is
//! shared by the whole group commit.

use std::sync::Arc;

use redb::TableDefinition;

use crate::{Body, Key, Object, Resource, Revision, StoreOptions};

pub(super) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
pub(super) const OBJECTS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("objects");
pub(super) const DELETIONS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("deletions");
pub(super) const STATE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("state");

/// The version of this layout.
pub const FORMAT: u32 = 1;
/// The version of the same layout once it may hold [encrypted](crate::encryption) values.
pub(super) const ENCRYPTED_FORMAT: u32 = 2;
pub(super) const MAGIC: &[u8] = b"evenkeel store";

const HEADER_LEN: usize = 8 + 8 + 4;

/// A stored key or value that cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Malformed(pub &'static str);

/// The create and modification revisions of a stored object, which a write reads without decoding the JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ObjectHeader {
    pub created: Revision,
    pub revision: Revision,
}

pub(super) fn encode_key(key: &Key) -> Vec<u8> {
    let resource = key.resource.as_str().as_bytes();
    let mut bytes = Vec::with_capacity(resource.len() + 1 + key.path.len());
    bytes.extend_from_slice(resource);
    bytes.push(0);
    bytes.extend_from_slice(key.path.as_bytes());
    bytes
}

pub(super) fn decode_key(bytes: &[u8]) -> Result<Key, Malformed> {
    let text = std::str::from_utf8(bytes).map_err(|_| Malformed("a key is not valid UTF-8"))?;
    let (resource, path) = text
        .split_once('\0')
        .ok_or(Malformed("a key has no resource"))?;
    let (group, plural) = resource
        .split_once('/')
        .ok_or(Malformed("a resource has no group"))?;
    Ok(Key {
        resource: Resource::new(group, plural),
        path: path.into(),
    })
}

/// Returns the length of an object's encoded value.
pub(super) fn object_len(object: &Object) -> usize {
    HEADER_LEN + object.body().map(<[u8]>::len).iter().sum::<usize>()
}

/// Writes the value of an object into a buffer of [`object_len`] bytes.
pub(super) fn encode_object(object: &Object, out: &mut [u8]) {
    let [before, after] = object.body();
    out[..8].copy_from_slice(&object.created.0.to_le_bytes());
    out[8..16].copy_from_slice(&object.revision.0.to_le_bytes());
    // The offset fits in a u32, because redb rejects values above 3 GiB.
    let version_at = u32::try_from(before.len()).unwrap_or(u32::MAX);
    out[16..HEADER_LEN].copy_from_slice(&version_at.to_le_bytes());
    out[HEADER_LEN..HEADER_LEN + before.len()].copy_from_slice(before);
    out[HEADER_LEN + before.len()..].copy_from_slice(after);
}

pub(super) fn decode_header(value: &[u8]) -> Result<ObjectHeader, Malformed> {
    Ok(ObjectHeader {
        created: Revision(decode_u64(value, 0)?),
        revision: Revision(decode_u64(value, 8)?),
    })
}

pub(super) fn decode_object(
    key: Key,
    value: &[u8],
    options: &StoreOptions,
) -> Result<Object, Malformed> {
    let header = decode_header(value)?;
    let version_at = value
        .get(16..HEADER_LEN)
        .and_then(|bytes| bytes.try_into().ok())
        .map(u32::from_le_bytes)
        .ok_or(Malformed("an object is truncated"))? as usize;
    let json = &value[HEADER_LEN..];
    // The revision offset must come right after the opening brace of `metadata`.
    if version_at == 0 || json.get(version_at - 1) != Some(&b'{') {
        return Err(Malformed("an object has an invalid resourceVersion offset"));
    }
    let attributes = (options.attributes)(&key.resource, json);
    let body = Body {
        json: json.to_vec(),
        version_at,
        attributes,
    };
    Ok(Object::assemble(key, body, header.revision, header.created))
}

/// Encodes a deletion: the key, then the last state with the revision of the deletion.
pub(super) fn encode_deletion(key: &[u8], value: &[u8], revision: Revision) -> Vec<u8> {
    let key_len = u32::try_from(key.len()).unwrap_or(u32::MAX);
    let mut bytes = Vec::with_capacity(4 + key.len() + value.len());
    bytes.extend_from_slice(&key_len.to_le_bytes());
    bytes.extend_from_slice(key);
    bytes.extend_from_slice(value);
    let at = 4 + key.len() + 8;
    if let Some(slot) = bytes.get_mut(at..at + 8) {
        slot.copy_from_slice(&revision.0.to_le_bytes());
    }
    bytes
}

pub(super) fn decode_deletion(
    value: &[u8],
    options: &StoreOptions,
) -> Result<Arc<Object>, Malformed> {
    const TRUNCATED: Malformed = Malformed("a deletion is truncated");
    let (len, rest) = value.split_first_chunk::<4>().ok_or(TRUNCATED)?;
    let (key, value) = rest
        .split_at_checked(u32::from_le_bytes(*len) as usize)
        .ok_or(TRUNCATED)?;
    Ok(Arc::new(decode_object(decode_key(key)?, value, options)?))
}

pub(super) fn decode_u64(value: &[u8], at: usize) -> Result<u64, Malformed> {
    value
        .get(at..at + 8)
        .and_then(|bytes| bytes.try_into().ok())
        .map(u64::from_le_bytes)
        .ok_or(Malformed("a number is truncated"))
}
