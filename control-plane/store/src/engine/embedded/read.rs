//! Reads a snapshot of the store file.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use bytes::Bytes;
use redb::{ReadTransaction, ReadableTable};

use super::{
    index::{self, Index},
    layout::{
        self, DELETIONS, FIRST_LOG_FORMAT, LOG, META, Malformed, OBJECTS, Position, Record, Row,
        STATE,
    },
};
use crate::{
    Object, Revision, StoreOptions, delta,
    engine::{Blob, History, Page, RangeQuery},
};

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

/// Returns the encoded record of a row, with its whole JSON.
pub(super) fn expand(
    log: &impl ReadableTable<Position, &'static [u8]>,
    Row { base, record }: &Row<'_>,
) -> Result<Vec<u8>, redb::Error> {
    let Some(base) = base else {
        return Ok(record.encode());
    };
    let base = index::get(log, *base)?;
    let base = Row::decode(base.value())?.record.content;
    let mut bytes = Record {
        content: &[],
        ..*record
    }
    .encode();
    bytes.reserve(base.len() + record.content.len());
    delta::decode(base, record.content, &mut bytes);
    Ok(bytes)
}

/// Reads the log once, from its end. It gives `visit` the row of each object's state, and returns the index.
fn scan(
    log: &impl ReadableTable<Position, &'static [u8]>,
    mut visit: impl FnMut(&Row<'_>) -> Result<(), redb::Error>,
) -> Result<Index, redb::Error> {
    let (mut index, mut deleted) = (Index::default(), HashSet::new());
    for entry in log.iter()?.rev() {
        let (position, bytes) = entry?;
        let (position, row) = (position.value(), Row::decode(bytes.value())?);
        let Record { key, content, .. } = row.record;
        index.last = index.last.max(position);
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

pub(super) fn index(snapshot: &ReadTransaction) -> Result<Index, redb::Error> {
    scan(&snapshot.open_table(LOG)?, |_| Ok(()))
}

/// Gives `visit` all objects of a file in any format, in no particular order. Returns the last chunk, which may be empty, and the index.
pub(super) fn chunks(
    snapshot: &ReadTransaction,
    mut visit: impl FnMut(Chunk) -> Result<(), redb::Error>,
) -> Result<(Chunk, Index), redb::Error> {
    let (mut chunk, mut bytes) = (Chunk::new(), 0);
    let mut push = |record: Vec<u8>| {
        if bytes >= CHUNK_BYTES {
            bytes = 0;
            visit(std::mem::take(&mut chunk))?;
        }
        bytes += record.len();
        chunk.push(record);
        Ok(())
    };
    if format(snapshot)? >= FIRST_LOG_FORMAT {
        let log = snapshot.open_table(LOG)?;
        let index = scan(&log, |row| push(expand(&log, row)?))?;
        return Ok((chunk, index));
    }
    for entry in snapshot.open_table(OBJECTS)?.iter()? {
        let (key, rest) = entry?;
        push(Record::decode_after_key(key.value(), rest.value())?.encode())?;
    }
    Ok((chunk, Index::default()))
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

/// Reads one page in key order. The log has another order, so each page takes a pass over all of it.
pub(super) fn range(
    snapshot: &ReadTransaction,
    options: &StoreOptions,
    query: &RangeQuery,
) -> Result<Page, redb::Error> {
    let (log, after) = (
        snapshot.open_table(LOG)?,
        query.after.as_ref().map(layout::encode_key),
    );
    let (mut first, mut more) = (BTreeMap::new(), false);
    scan(&log, |row| {
        if Some(row.record.key) > after.as_deref() {
            first.insert(row.record.key.to_vec(), expand(&log, row)?);
            more |= first.len() > query.limit && first.pop_last().is_some();
        }
        Ok(())
    })?;
    Ok(Page {
        objects: decode(first.into_values().collect(), options)?,
        revision: meta(snapshot)?.revision,
        more,
    })
}

pub(super) fn history(
    snapshot: &ReadTransaction,
    options: &StoreOptions,
) -> Result<History, redb::Error> {
    let mut deletions = Chunk::new();
    for entry in snapshot.open_table(DELETIONS)?.iter()? {
        deletions.push(entry?.1.value().to_vec());
    }
    Ok(History {
        floor: meta(snapshot)?.floor,
        deletions: decode(deletions, options)?,
        blobs: states(snapshot)?,
    })
}

pub(super) fn states(snapshot: &ReadTransaction) -> Result<Vec<(Blob, Bytes)>, redb::Error> {
    let mut states = Vec::new();
    for entry in snapshot.open_table(STATE)?.iter()? {
        let (name, value) = entry?;
        states.push((
            Blob::State(name.value().into()),
            Bytes::copy_from_slice(value.value()),
        ));
    }
    Ok(states)
}
