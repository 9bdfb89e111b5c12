//! The on-disk format of the embedded store. All numbers are little-endian.
//!
//! | table | key | value |
//! |---|---|---|
//! | `meta` | name | `magic`, `format` (u32), `revision` (u64), `floor` (u64), and `key`, the ID of the encryption key |
//! | `log` | position, from 1 | a row |
//! | `deletions` | revision | a row of the last state, with the revision of the deletion |
//! | `state` | name | a sealed blob |
//!
//! A row is the position of its base or 0 (u64), and a record. A record is the length of its key (u32), the key (resource, 0, path),
//! created (u64), revision (u64), the offset of the revision (u32), and its content: the JSON without the revision. A row with a base has a
//! [delta](crate::delta) in place of the JSON. A base is always whole.
//!
//! The content is [sealed](crate::encryption::EncryptionKey::seal), with the row's place and all before the content as the context. So
//! each row has a check of its own, and a damaged one still names its object.
//!
//! The last row of a key is its state, and a row without content says that it is deleted. A row without a key is only a base.
//! The store's revision is the higher of that in `meta` and that of the last row, so a plain commit touches only the end of `log`.

use redb::TableDefinition;

use crate::{Body, Key, Object, Resource, Revision, StoreOptions, encryption::EncryptionKey};

pub(super) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
pub(super) const LOG: TableDefinition<'_, Position, &[u8]> = TableDefinition::new("log");
pub(super) const DELETIONS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("deletions");
pub(super) const STATE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("state");

/// The first format with a log, and the first whose rows are sealed.
pub(super) const FIRST_LOG_FORMAT: u32 = 3;
pub(super) const FIRST_SEALED_FORMAT: u32 = 5;
pub(super) const MAGIC: &[u8] = b"evenkeel store";

/// The place of a row in the log. It is not a revision, because a checkpoint writes an object again with the revision that it has.
pub(super) type Position = u64;

/// A stored key or value that cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Malformed(pub &'static str);

const TRUNCATED: Malformed = Malformed("a record is truncated");

impl From<Malformed> for redb::Error {
    fn from(Malformed(what): Malformed) -> Self {
        Self::Corrupted(what.into())
    }
}

/// One state of an object.
#[derive(Clone, Copy, Default)]
pub(super) struct Record<'a> {
    pub key: &'a [u8],
    pub created: Revision,
    pub revision: Revision,
    pub version_at: u32,
    pub content: &'a [u8],
}

/// An entry of the log.
#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    pub base: Option<Position>,
    pub record: Record<'a>,
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], Malformed> {
    let (first, rest) = bytes.split_first_chunk().ok_or(TRUNCATED)?;
    *bytes = rest;
    Ok(*first)
}

/// Converts a length. It fits, because redb rejects values above 3 GiB.
pub(super) fn length(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

pub(super) fn decode_u64(mut bytes: &[u8]) -> Result<u64, Malformed> {
    take(&mut bytes).map(u64::from_le_bytes)
}

pub(super) fn encode_key(key: &Key) -> Vec<u8> {
    [key.resource.as_str().as_bytes(), &[0], key.path.as_bytes()].concat()
}

impl<'a> Record<'a> {
    pub(super) fn decode(mut bytes: &'a [u8]) -> Result<Self, Malformed> {
        let length = u32::from_le_bytes(take(&mut bytes)?);
        let (key, rest) = bytes.split_at_checked(length as usize).ok_or(TRUNCATED)?;
        Self::decode_after_key(key, rest)
    }

    pub(crate) fn decode_after_key(key: &'a [u8], mut rest: &'a [u8]) -> Result<Self, Malformed> {
        Ok(Self {
            key,
            created: Revision(u64::from_le_bytes(take(&mut rest)?)),
            revision: Revision(u64::from_le_bytes(take(&mut rest)?)),
            version_at: u32::from_le_bytes(take(&mut rest)?),
            content: rest,
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        self.encode_after(&[])
    }

    fn encode_after(&self, prefix: &[u8]) -> Vec<u8> {
        [
            prefix,
            &length(self.key.len()).to_le_bytes(),
            self.key,
            &self.created.0.to_le_bytes(),
            &self.revision.0.to_le_bytes(),
            &self.version_at.to_le_bytes(),
            self.content,
        ]
        .concat()
    }

    /// Returns the resource and the path.
    pub(crate) fn key_parts(&self) -> Result<(&'a str, &'a str), Malformed> {
        let text = str::from_utf8(self.key).map_err(|_| Malformed("a key is not valid UTF-8"))?;
        let parts = text.split_once('\0');
        parts.ok_or(Malformed("a key has no resource"))
    }

    /// Names the object for a message.
    pub(super) fn describe(&self) -> String {
        match self.key {
            [] => "a state that other objects are stored as differences from".to_owned(),
            key => String::from_utf8_lossy(key).replace('\0', ":"),
        }
    }

    /// Decodes a whole record. The object shares its resource's name with `neighbour`, if they have the same.
    pub(crate) fn to_object(
        self,
        options: &StoreOptions,
        neighbour: Option<&Key>,
    ) -> Result<Object, Malformed> {
        let (name, path) = self.key_parts()?;
        let resource = match neighbour {
            Some(key) if key.resource.as_str() == name => key.resource.clone(),
            _ => (name.split_once('/'))
                .map(|(group, plural)| Resource::new(group, plural))
                .ok_or(Malformed("a resource has no group"))?,
        };
        let body = Body {
            json: self.content.to_vec(),
            version_at: self.version_at as usize,
            attributes: (options.attributes)(&resource, self.content),
        };
        if !body.is_valid() {
            return Err(Malformed("an object has an invalid resourceVersion offset"));
        }
        let path = path.into();
        let key = Key { resource, path };
        Ok(Object::assemble(key, body, self.revision, self.created))
    }
}

impl<'a> Row<'a> {
    pub(super) fn decode(mut bytes: &'a [u8]) -> Result<Self, Malformed> {
        let base = u64::from_le_bytes(take(&mut bytes)?);
        Ok(Self {
            base: (base != 0).then_some(base),
            record: Record::decode(bytes)?,
        })
    }

    fn header(&self) -> Vec<u8> {
        let record = Record {
            content: &[],
            ..self.record
        };
        record.encode_after(&self.base.unwrap_or(0).to_le_bytes())
    }

    /// Returns the stored form.
    pub(super) fn seal(&self, key: &EncryptionKey, place: Place) -> Vec<u8> {
        let mut stored = self.header();
        key.seal(&place.context(&stored), self.record.content, &mut stored);
        stored
    }
}

/// Where a row is stored. It does not open anywhere else.
#[derive(Clone, Copy)]
pub(super) enum Place {
    Log(Position),
    Deletion(u64),
}

impl Place {
    fn context(self, header: &[u8]) -> Vec<u8> {
        let (table, number) = match self {
            Self::Log(position) => (b'l', position),
            Self::Deletion(revision) => (b'd', revision),
        };
        [&[table][..], &number.to_le_bytes(), header].concat()
    }
}

/// Checks and decrypts a stored row, for [`Row::decode`].
pub(super) fn open_row(
    key: &EncryptionKey,
    place: Place,
    stored: &[u8],
) -> Result<Vec<u8>, redb::Error> {
    let record = Row::decode(stored)?.record;
    let header = &stored[..stored.len() - record.content.len()];
    match key.open(&place.context(header), record.content) {
        Some(content) => Ok([header, &content].concat()),
        None => Err(changed(&record.describe())),
    }
}

fn changed(what: &str) -> redb::Error {
    redb::Error::Corrupted(format!("the stored value of {what} has been changed"))
}

fn state_context(name: &str) -> Vec<u8> {
    [b"s", name.as_bytes()].concat()
}

pub(super) fn seal_state(key: &EncryptionKey, name: &str, value: &[u8]) -> Vec<u8> {
    let mut stored = Vec::new();
    key.seal(&state_context(name), value, &mut stored);
    stored
}

pub(super) fn open_state(
    key: &EncryptionKey,
    name: &str,
    stored: &[u8],
) -> Result<Vec<u8>, redb::Error> {
    let value = key.open(&state_context(name), stored);
    value.ok_or_else(|| changed(&format!("the state {name}")))
}
