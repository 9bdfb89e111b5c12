//! Reads a snapshot of the store file.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use bytes::Bytes;
use redb::{ReadTransaction, ReadableTable as _};

use super::{
    index::{Index, Rows},
    layout::{
        self, DELETIONS, FIRST_LOG_FORMAT, LOG, META, Malformed, Place, Position, Record, Row,
        STATE,
    },
};
use crate::{
    Object, Revision, StoreOptions, delta,
    encryption::{ACTIVE_KEY, EncryptionKey},
    engine::{Blob, History},
};

/// The bytes of bases that are kept decrypted during a pass over the log.
const BASE_BYTES: usize = 16 << 20;
/// The bytes of objects that are passed on together.
const CHUNK_BYTES: usize = 1 << 20;

/// Encoded records, each with its whole JSON.
pub(super) type Chunk = Vec<Vec<u8>>;

/// What the table `meta` says.
#[derive(Clone, Copy)]
pub(super) struct Meta {
    pub format: u32,
    pub revision: Revision,
    /// The revision up to which deletions are discarded.
    pub floor: Revision,
}

pub(super) fn format(snapshot: &ReadTransaction) -> Result<u32, redb::Error> {
    let meta = snapshot.open_table(META)?;
    let value = meta.get("format")?;
    let bytes = value.and_then(|value| value.value().try_into().ok());
    let bytes = bytes.ok_or(Malformed("the meta table has no format version"))?;
    Ok(u32::from_le_bytes(bytes))
}

pub(super) fn meta(snapshot: &ReadTransaction) -> Result<Meta, redb::Error> {
    let (table, format) = (snapshot.open_table(META)?, format(snapshot)?);
    let number = |name: &str| -> Result<Revision, redb::Error> {
        let missing = || redb::Error::Corrupted(format!("the meta table has no {name}"));
        let value = table.get(name)?.ok_or_else(missing)?;
        Ok(Revision(layout::decode_u64(value.value())?))
    };
    let mut revision = number("revision")?;
    if format >= FIRST_LOG_FORMAT
        && let Some((_, last)) = snapshot.open_table(LOG)?.last()?
    {
        revision = revision.max(Row::decode(last.value())?.record.revision);
    }
    Ok(Meta {
        format,
        revision,
        floor: number("floor")?,
    })
}

/// Returns the ID of the key that a file needs, in any format.
pub(super) fn key_id(snapshot: &ReadTransaction) -> Result<Option<Vec<u8>>, redb::Error> {
    let id = match snapshot.open_table(META)?.get_owned("key")? {
        Some(id) => Some(id),
        None => snapshot.open_table(STATE)?.get_owned(ACTIVE_KEY)?,
    };
    Ok(id.map(|id| id.value().to_vec()))
}

/// Returns the encoded record of a row, with its whole JSON. `base` is the opened row of its base.
pub(super) fn expand(row: &Row<'_>, base: Option<&[u8]>) -> Result<Vec<u8>, Malformed> {
    let Some(base) = base else {
        return Ok(row.record.encode());
    };
    let base = Row::decode(base)?.record.content;
    let mut bytes = Record {
        content: &[],
        ..row.record
    }
    .encode();
    bytes.reserve(base.len() + row.record.content.len());
    delta::decode(base, row.record.content, &mut bytes);
    Ok(bytes)
}

type Log<'a> = Rows<'a, redb::ReadOnlyTable<Position, &'static [u8]>>;

/// Reads the log once, from its end. It gives `visit` the row of each object's state, and returns the index.
fn scan(
    log: &Log<'_>,
    mut visit: impl FnMut(&Row<'_>) -> Result<(), redb::Error>,
) -> Result<Index, redb::Error> {
    let (mut index, mut deleted) = (Index::default(), HashSet::new());
    for entry in log.table.iter()?.rev() {
        let (position, stored) = entry?;
        let position = position.value();
        let bytes = log.open(position, stored.value())?;
        let row = Row::decode(&bytes)?;
        let Record { key, content, .. } = row.record;
        index.last = index.last.max(position);
        index.bytes += stored.value().len() as u64;
        index.hold_base(&row);
        if key.is_empty() {
            continue;
        }
        if content.is_empty() {
            deleted.insert(key.to_vec());
        }
        if deleted.contains(key) || index.find(log, key)?.is_some() {
            index.discard(position, &row);
        } else {
            index.insert(key, position);
            visit(&row)?;
        }
    }
    Ok(index)
}

pub(super) fn index(snapshot: &ReadTransaction, key: &EncryptionKey) -> Result<Index, redb::Error> {
    let log = Rows {
        table: snapshot.open_table(LOG)?,
        key: Some(key),
    };
    scan(&log, |_| Ok(()))
}

/// Gives `visit` all objects of the log, in no particular order. Returns the last chunk, which may be empty, and the index.
pub(super) fn chunks(
    snapshot: &ReadTransaction,
    key: Option<&EncryptionKey>,
    mut visit: impl FnMut(Chunk) -> Result<(), redb::Error>,
) -> Result<(Chunk, Index), redb::Error> {
    let log = Rows {
        table: snapshot.open_table(LOG)?,
        key,
    };
    let mut chunk = Chunk::new();
    let mut chunk_bytes = 0;
    let mut bases = HashMap::new();
    let mut base_bytes = 0;
    let index = scan(&log, |row| {
        if chunk_bytes >= CHUNK_BYTES {
            chunk_bytes = 0;
            visit(std::mem::take(&mut chunk))?;
        }
        if let Some(position) = row.base
            && !bases.contains_key(&position)
        {
            if base_bytes >= BASE_BYTES {
                base_bytes = 0;
                bases.clear();
            }
            let base = log.get(position)?;
            base_bytes += base.len();
            bases.insert(position, base);
        }
        let base = row.base.map(|position| bases[&position].as_slice());
        let record = expand(row, base)?;
        chunk_bytes += record.len();
        chunk.push(record);
        Ok(())
    })?;
    Ok((chunk, index))
}

pub(super) fn decode(chunk: Chunk, options: &StoreOptions) -> Result<Vec<Arc<Object>>, Malformed> {
    let mut objects: Vec<Arc<Object>> = Vec::with_capacity(chunk.len());
    for bytes in chunk {
        let neighbour = objects.last().map(|last| &last.key);
        let object = Record::decode(&bytes)?.to_object(options, neighbour)?;
        objects.push(Arc::new(object));
    }
    Ok(objects)
}

pub(super) fn history(
    snapshot: &ReadTransaction,
    key: &EncryptionKey,
    options: &StoreOptions,
) -> Result<History, redb::Error> {
    let mut deletions = Chunk::new();
    for entry in snapshot.open_table(DELETIONS)?.iter()? {
        let (revision, stored) = entry?;
        let row = layout::open_row(key, Place::Deletion(revision.value()), stored.value())?;
        deletions.push(Row::decode(&row)?.record.encode());
    }
    Ok(History {
        floor: meta(snapshot)?.floor,
        deletions: decode(deletions, options)?,
        blobs: states(snapshot, key)?,
    })
}

pub(super) fn states(
    snapshot: &ReadTransaction,
    key: &EncryptionKey,
) -> Result<Vec<(Blob, Bytes)>, redb::Error> {
    let mut states = vec![(Blob::State(ACTIVE_KEY.into()), key.id.to_string().into())];
    for entry in snapshot.open_table(STATE)?.iter()? {
        let (name, stored) = entry?;
        let value = layout::open_state(key, name.value(), stored.value())?;
        states.push((Blob::State(name.value().into()), value.into()));
    }
    Ok(states)
}

/// Names the objects whose rows fail their check, as far as the file's structure still leads to them.
pub(super) fn damaged_objects(
    database: &impl redb::ReadableDatabase,
    key: &EncryptionKey,
) -> Vec<String> {
    let mut damaged = Vec::new();
    let search = || -> Result<(), redb::Error> {
        let snapshot = database.begin_read()?;
        for entry in snapshot.open_table(LOG)?.iter()? {
            let (position, stored) = entry?;
            if layout::open_row(key, Place::Log(position.value()), stored.value()).is_err() {
                damaged.extend(Row::decode(stored.value()).map(|row| row.record.describe()));
            }
        }
        Ok(())
    };
    // redb can fail or panic on a damaged page. What was found until then is all that can be said.
    let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(search));
    damaged
}
