//! Reads the files of the formats 1 to 4, for their conversion.
//!
//! No row is sealed in them, and a deletion is a bare record. The formats 1 and 2 have a table `objects` in place of `log`, from each
//! key to the rest of its record. From format 2 on, some values are [envelopes](crate::encryption::envelope).

use std::{collections::HashSet, sync::Arc};

use redb::{ReadTransaction, ReadableTable as _, ReadableTableMetadata as _, TableDefinition};

use super::{
    layout::{DELETIONS, FIRST_LOG_FORMAT, FIRST_SEALED_FORMAT, LOG, Record, Row, STATE},
    read::{self, Chunk},
};
use crate::{
    Keyring, Object, StoreOptions,
    encryption::{SEALED_OVERHEAD, envelope},
    engine::{Blob, History},
};

const OBJECTS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("objects");
/// A state blob that no later format has.
const REWRITTEN_FOR: &str = "encryption/rewritten-for";

fn corrupted(error: impl std::error::Error) -> redb::Error {
    redb::Error::Corrupted(error.to_string())
}

fn open_all(chunk: Chunk, keyring: &Keyring) -> Result<Vec<Arc<Object>>, redb::Error> {
    let options = StoreOptions::without_attributes();
    let mut objects = Vec::new();
    for stored in read::decode(chunk, &options)? {
        let opened = envelope::open_object(keyring, &options.attributes, stored);
        objects.push(opened.map_err(corrupted)?.0);
    }
    Ok(objects)
}

/// Gives `visit` all objects in plain text, and returns the rest of the file.
pub(super) fn read(
    snapshot: &ReadTransaction,
    keyring: &Keyring,
    visit: impl Fn(Vec<Arc<Object>>),
) -> Result<History, redb::Error> {
    let meta = read::meta(snapshot)?;
    let visit_chunk = |chunk| open_all(chunk, keyring).map(&visit);
    if meta.format >= FIRST_LOG_FORMAT {
        let (last, _) = read::chunks(snapshot, None, visit_chunk)?;
        visit_chunk(last)?;
    } else {
        for entry in snapshot.open_table(OBJECTS)?.iter()? {
            let (key, rest) = entry?;
            visit_chunk(vec![
                Record::decode_after_key(key.value(), rest.value())?.encode(),
            ])?;
        }
    }

    let mut history = History {
        floor: meta.floor,
        ..History::default()
    };
    for entry in snapshot.open_table(DELETIONS)?.iter()? {
        let (revision, record) = entry?;
        if let Ok(objects) = open_all(vec![record.value().to_vec()], keyring) {
            history.deletions.extend(objects);
        } else {
            // Only live objects need their key to be kept.
            history.deletions.clear();
            history.floor.0 = revision.value();
        }
    }
    for entry in snapshot.open_table(STATE)?.iter()? {
        let (name, stored) = entry?;
        let key = envelope::state_key(name.value());
        let value = match envelope::open(keyring, &key, stored.value()).map_err(corrupted)? {
            Some((plain, _)) => plain,
            None => stored.value().to_vec(),
        };
        if name.value() != REWRITTEN_FOR {
            history
                .blobs
                .push((Blob::State(name.value().into()), value.into()));
        }
    }
    Ok(history)
}

/// Counts the objects of a file in any format. That needs no key.
pub(super) fn count_objects(snapshot: &ReadTransaction) -> Result<u64, redb::Error> {
    let format = read::format(snapshot)?;
    if format < FIRST_LOG_FORMAT {
        return Ok(snapshot.open_table(OBJECTS)?.len()?);
    }
    let mark_bytes = if format < FIRST_SEALED_FORMAT {
        0
    } else {
        SEALED_OVERHEAD
    };
    let mut keys = HashSet::new();
    for entry in snapshot.open_table(LOG)?.iter()? {
        let (_, stored) = entry?;
        let record = Row::decode(stored.value())?.record;
        if record.key.is_empty() || record.content.len() == mark_bytes {
            keys.remove(record.key);
        } else {
            keys.insert(record.key.to_vec());
        }
    }
    Ok(keys.len() as u64)
}
