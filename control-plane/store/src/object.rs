//! Encoded objects.

use std::{fmt, sync::Arc};

use bytes::Bytes;

use crate::Key;

/// The position of a write in the total order of durable writes. A `resourceVersion` is its decimal form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub u64);

impl Revision {
    pub(crate) fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The labels and fields that selectors match on, extracted once when the object is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// The labels, sorted by key.
    pub labels: Box<[(Box<str>, Box<str>)]>,
    /// The selectable fields other than name and namespace, sorted by path (such as `status.phase`).
    pub fields: Box<[(Box<str>, Box<str>)]>,
}

impl Attributes {
    /// Returns the value of a label.
    pub fn label(&self, key: &str) -> Option<&str> {
        let found = self.labels.binary_search_by(|(name, _)| (**name).cmp(key));
        Some(&self.labels[found.ok()?].1)
    }
}

/// An encoded object before its commit: JSON without `metadata.resourceVersion`, which the commit assigns.
#[derive(Clone, Debug)]
pub struct Body {
    /// One JSON object.
    pub json: Vec<u8>,
    /// The offset just after the opening brace of `metadata`, where `"resourceVersion":"N",` is inserted. `metadata` is never
    /// empty, because it has a name.
    pub version_at: usize,
    pub attributes: Attributes,
}

impl Body {
    /// Returns whether `version_at` is a valid insertion point. Unchecked, a bad offset would surface only at the next open.
    pub(crate) fn is_valid(&self) -> bool {
        let before = self.version_at.checked_sub(1);
        before.and_then(|at| self.json.get(at)) == Some(&b'{')
            && self.json.get(self.version_at).is_some()
    }
}

/// A stored object. It is immutable and shared, and its JSON includes its revision.
#[derive(Clone)]
pub struct Object {
    pub key: Key,
    /// The JSON with `metadata.resourceVersion`, sent to clients unchanged.
    pub json: Bytes,
    pub revision: Revision,
    /// The revision that created the object.
    pub created: Revision,
    pub attributes: Arc<Attributes>,
    pub(crate) version_at: usize,
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}@{}", self.key, self.revision)
    }
}

impl Object {
    /// Builds a stored object by inserting the commit's revision into an encoded body.
    pub fn assemble(key: Key, body: Body, revision: Revision, created: Revision) -> Self {
        let version = format!("\"resourceVersion\":\"{revision}\",");
        let mut json = Vec::with_capacity(body.json.len() + version.len());
        json.extend_from_slice(&body.json[..body.version_at]);
        json.extend_from_slice(version.as_bytes());
        json.extend_from_slice(&body.json[body.version_at..]);
        Self {
            key,
            json: json.into(),
            revision,
            created,
            attributes: Arc::new(body.attributes),
            version_at: body.version_at,
        }
    }

    /// Returns a copy with another revision. Deleted events carry such a copy, both for a real deletion and for an object that
    /// stopped matching a watcher's selector.
    #[must_use]
    pub fn at(&self, revision: Revision) -> Self {
        let body = self.without_revision();
        let mut object = Self::assemble(self.key.clone(), body, revision, self.created);
        object.attributes = Arc::clone(&self.attributes);
        object
    }

    /// Returns the body without the revision and without attributes.
    pub(crate) fn without_revision(&self) -> Body {
        Body {
            json: self.body().concat(),
            version_at: self.version_at,
            attributes: Attributes::default(),
        }
    }

    /// Returns the JSON before and after the `resourceVersion` field, which is the form that engines store.
    pub fn body(&self) -> [&[u8]; 2] {
        let version = "\"resourceVersion\":\"\",".len() + decimal_digits(self.revision.0);
        [
            &self.json[..self.version_at],
            &self.json[self.version_at + version..],
        ]
    }
}

fn decimal_digits(n: u64) -> usize {
    n.checked_ilog10().map_or(1, |digits| digits as usize + 1)
}
