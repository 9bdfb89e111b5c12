//! The layout of keys and values in etcd.
//!
//! | key | value |
//! |---|---|
//! | `PREFIX/objects/GROUP/PLURAL/NAMESPACE/NAME` | the [envelope](crate::encryption::envelope) of the object's JSON, without `metadata.resourceVersion` |
//! | `PREFIX/objects/GROUP/PLURAL/NAME` | the same, for a cluster-scoped object |
//! | `PREFIX/state/NAME` | the envelope of a state blob; the timeline and the ID of the active key are plain |
//! | `PREFIX/notices/NAME` | a replica's broadcast to the others; deleted when its lease expires |
//! | `PREFIX/leader` | the name of the leader, which runs the controllers; its create_revision is the term |
//! | `PREFIX/format` | the [format](crate::FORMAT); every write of objects is conditional on it |
//! | `PREFIX/mark` | empty; the read barrier writes or deletes it to force a watch event when other clients use the same etcd |
//!
//! GROUP is `core` for the empty (core) group. The resourceVersion is the key's mod_revision, as the [`Timeline`] translates it.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;

use super::proto::{KeyValue, revision};
use crate::{
    Body, Key, Object, Resource, Revision, StoreOptions, Timeline, encryption::ACTIVE_KEY,
    engine::Blob, timeline::TIMELINE,
};

/// What the old key of [`ACTIVE_KEY`] holds once the format is raised. Replicas of the formats 1 and 2 read the format only when they
/// start, but stop as soon as that key names an encryption key which they lack.
pub(crate) const RETIRED: &str =
    "of a newer Evenkeel, which has converted it, so upgrade this replica";

/// The state blob under whose name [`ACTIVE_KEY`] is stored.
const MOVED_ACTIVE_KEY: &str = "encryption/key";

/// The key segments of the empty group and of a group literally named `core`. No real group name ends in a dot.
const CORE: &str = "core";
const ESCAPED_CORE: &str = "core.";

/// Encodes and decodes the etcd keys under one prefix.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    prefix: String,
    objects: String,
    state: String,
    notices: String,
    /// The timeline as far as the watch has come. Clones share it.
    pub timeline: Arc<RwLock<Timeline>>,
}

/// The half-open key range `[start, end)`.
pub(super) struct KeyRange {
    pub start: Bytes,
    pub end: Bytes,
}

impl Layout {
    /// Creates the layout for `prefix`, ignoring leading and trailing slashes.
    pub(super) fn new(prefix: &str) -> Self {
        let prefix = format!("/{}", prefix.trim_matches('/'));
        Self {
            objects: format!("{prefix}/objects/"),
            state: format!("{prefix}/state/"),
            notices: format!("{prefix}/notices/"),
            timeline: Arc::default(),
            prefix,
        }
    }

    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    pub(super) fn format(&self) -> Bytes {
        format!("{}/format", self.prefix).into()
    }

    pub(crate) fn barrier_key(&self) -> Bytes {
        format!("{}/mark", self.prefix).into()
    }

    pub(super) fn leader(&self) -> Bytes {
        format!("{}/leader", self.prefix).into()
    }

    /// Returns the range of all keys under the prefix.
    pub(crate) fn all_keys(&self) -> KeyRange {
        let prefix = format!("{}/", self.prefix);
        KeyRange {
            end: prefix_end(&prefix),
            start: prefix.into(),
        }
    }

    pub(super) fn key(&self, key: &Key) -> Bytes {
        let group = match key.resource.group() {
            "" => CORE,
            CORE => ESCAPED_CORE,
            group => group,
        };
        let (objects, plural) = (&self.objects, key.resource.plural());
        format!("{objects}{group}/{plural}/{}", key.path).into()
    }

    pub(crate) fn decode_key(&self, key: &[u8]) -> Option<Key> {
        let rest = std::str::from_utf8(key).ok()?.strip_prefix(&self.objects)?;
        let (group, rest) = rest.split_once('/')?;
        let (plural, path) = rest.split_once('/')?;
        if group.is_empty() || plural.is_empty() || path.is_empty() {
            return None;
        }
        let group = match group {
            CORE => "",
            ESCAPED_CORE => CORE,
            group => group,
        };
        Some(Key {
            resource: Resource::new(group, plural),
            path: path.into(),
        })
    }

    /// Returns the range of all object keys.
    pub(super) fn objects(&self) -> KeyRange {
        KeyRange {
            start: self.objects.clone().into(),
            end: prefix_end(&self.objects),
        }
    }

    /// Translates a revision of etcd into one of the store.
    pub(super) fn revision_of(&self, etcd: Revision) -> Revision {
        self.timeline.read().revision_of(etcd)
    }

    /// Translates a revision of the store into one of etcd.
    pub(super) fn etcd_revision_of(&self, revision: Revision) -> Revision {
        self.timeline.read().etcd_revision_of(revision)
    }

    /// Returns whether an etcd key is under the objects prefix.
    pub(super) fn is_object(&self, key: &[u8]) -> bool {
        key.starts_with(self.objects.as_bytes())
    }

    pub(super) fn blob(&self, blob: &Blob) -> Bytes {
        match blob {
            Blob::State(name) if &**name == ACTIVE_KEY => {
                format!("{}{MOVED_ACTIVE_KEY}", self.state).into()
            }
            Blob::State(name) => format!("{}{name}", self.state).into(),
            Blob::Notice(name) => format!("{}{name}", self.notices).into(),
        }
    }

    /// Returns the key ranges of state blobs and of replica broadcasts.
    pub(crate) fn blobs(&self) -> [KeyRange; 2] {
        [&self.state, &self.notices].map(|prefix| KeyRange {
            start: prefix.clone().into(),
            end: prefix_end(prefix),
        })
    }

    /// Returns the key under which the formats 1 and 2 name their active encryption key.
    pub(crate) fn old_active_key(&self) -> Bytes {
        format!("{}{ACTIVE_KEY}", self.state).into()
    }

    /// Returns the blob that a key-value pair holds, if it is one.
    pub(crate) fn decode_blob_key(&self, kv: &KeyValue) -> Option<Blob> {
        let key = std::str::from_utf8(&kv.key).ok()?;
        match key.strip_prefix(&self.state) {
            Some(ACTIVE_KEY) if kv.value == RETIRED => None,
            Some(MOVED_ACTIVE_KEY) => Some(Blob::State(ACTIVE_KEY.into())),
            Some(name) => Some(Blob::State(name.into())),
            None => Some(Blob::Notice(key.strip_prefix(&self.notices)?.into())),
        }
    }

    pub(super) fn decode_timeline(&self, kv: &KeyValue) -> Result<Timeline, String> {
        let timeline = Timeline::decode(&kv.value).ok_or_else(|| {
            format!(
                "the value of {}{TIMELINE} has been changed: restore a backup",
                self.state
            )
        })?;
        Ok(timeline.stored_at(revision(kv.mod_revision)))
    }

    /// Returns the blob of a key-value pair with its value, if it is one.
    pub(super) fn decode_blob(&self, kv: &KeyValue) -> Result<Option<(Blob, Bytes)>, String> {
        Ok(match self.decode_blob_key(kv) {
            Some(Blob::State(name)) if &*name == TIMELINE => {
                Some((Blob::State(name), self.decode_timeline(kv)?.encode()))
            }
            other => other.map(|name| (name, kv.value.clone())),
        })
    }

    /// Decodes a key-value pair into an object. The error message names the key.
    pub(crate) fn decode_object(
        &self,
        kv: &KeyValue,
        options: &StoreOptions,
    ) -> Result<Arc<Object>, String> {
        let key_text = || String::from_utf8_lossy(&kv.key).into_owned();
        let key = self
            .decode_key(&kv.key)
            .ok_or_else(|| format!("{} is not a valid object key", key_text()))?;
        // A value without metadata is left to the cipher, which reports it as damage.
        let version_at = metadata_offset(&kv.value).unwrap_or(0);
        let attributes = (options.attributes)(&key.resource, &kv.value);
        let body = Body {
            json: kv.value.to_vec(),
            version_at,
            attributes,
        };
        let at = self.revision_of(revision(kv.mod_revision));
        let created = self.revision_of(revision(kv.create_revision));
        Ok(Arc::new(Object::assemble(key, body, at, created)))
    }
}

/// Returns the first key after all keys with this prefix. Every prefix here ends in a slash, so the increment cannot overflow.
fn prefix_end(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

/// Returns the offset after the opening brace of the top-level `metadata`, or `None` if that is missing or empty.
fn metadata_offset(json: &[u8]) -> Option<usize> {
    let mut depth = 0_usize;
    let mut at = 0;
    while let Some(byte) = json.get(at) {
        match byte {
            b'"' => {
                let end = string_end(json, at)?;
                if depth == 1 && &json[at..end] == b"\"metadata\"" {
                    let colon = skip_space(json, end);
                    let brace = skip_space(json, colon + 1);
                    if json.get(colon) == Some(&b':') && json.get(brace) == Some(&b'{') {
                        let first = json.get(skip_space(json, brace + 1));
                        return (first == Some(&b'"')).then_some(brace + 1);
                    }
                }
                at = end;
                continue;
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.checked_sub(1)?,
            _ => {}
        }
        at += 1;
    }
    None
}

fn skip_space(json: &[u8], from: usize) -> usize {
    let rest = json.get(from..).unwrap_or_default();
    from + rest
        .iter()
        .take_while(|byte| byte.is_ascii_whitespace())
        .count()
}

/// Returns the offset after the closing quote of the string that starts at `start`.
fn string_end(json: &[u8], start: usize) -> Option<usize> {
    let mut at = start + 1;
    loop {
        match json.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip_without_collisions() {
        let layout = Layout::new("/a/b/");
        let table = [
            (
                Key::new(Resource::new("", "pods"), Some("n"), "x"),
                "/a/b/objects/core/pods/n/x",
            ),
            (
                Key::new(Resource::new("core", "pods"), Some("n"), "x"),
                "/a/b/objects/core./pods/n/x",
            ),
            (
                Key::new(Resource::new("apps", "deployments"), Some("n"), "x"),
                "/a/b/objects/apps/deployments/n/x",
            ),
            (
                Key::new(Resource::new("", "namespaces"), None, "n"),
                "/a/b/objects/core/namespaces/n",
            ),
        ];
        for (key, text) in table {
            assert_eq!(&layout.key(&key)[..], text.as_bytes());
            assert_eq!(layout.decode_key(text.as_bytes()), Some(key));
        }
        for text in [
            "/a/b/objects/core/pods",
            "/a/objects/core/pods/x",
            "/a/b/state/x",
        ] {
            assert_eq!(layout.decode_key(text.as_bytes()), None, "{text}");
        }
        let span = layout.objects();
        assert_eq!(&span.end[..], b"/a/b/objects0");
    }

    #[test]
    fn finds_the_metadata_offset() {
        let table = [
            (r#"{"metadata":{"name":"x"}}"#, Some(13)),
            (r#"{ "metadata" : { "name":"x"}}"#, Some(16)),
            (r#"{"a":{"metadata":{"x":1}},"metadata":{"n":1}}"#, Some(38)),
            (r#"{"a":"\"metadata\":{","metadata":{"n":1}}"#, Some(34)),
            (
                r#"{"a":["metadata",{"metadata":{"x":1}}],"metadata":{"n":1}}"#,
                Some(51),
            ),
            (r#"{"metadata":{}}"#, None),
            (r#"{"metadata":"x"}"#, None),
            (r#"{"kind":"X"}"#, None),
            (r#"{"kind":"X\"#, None),
            ("]", None),
            ("", None),
        ];
        for (json, expected) in table {
            assert_eq!(metadata_offset(json.as_bytes()), expected, "{json}");
        }
    }
}
