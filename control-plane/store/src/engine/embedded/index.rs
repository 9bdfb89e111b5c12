//! What the writer has to know about the log. Nothing of it is stored: one pass over the log [reads](super::read) it.

use std::{
    collections::{BTreeSet, HashMap},
    hash::{BuildHasher as _, RandomState},
};

use redb::{AccessGuard, ReadableTable};

use super::layout::{Malformed, Position, Row};

/// The bytes of one row.
pub(super) type RowBytes<'a> = AccessGuard<'a, &'static [u8]>;

#[derive(Default)]
pub(super) struct Index {
    /// The hash of each object's key, with the position of its state. The keys themselves would take several times the memory.
    live: BTreeSet<(u64, Position)>,
    hasher: RandomState,
    /// The number of rows that are deltas of each base.
    pub dependents: HashMap<Position, usize>,
    /// The rows that the next sweep takes: replaced states, and the marks of deletions.
    pub obsolete: BTreeSet<Position>,
    pub obsolete_bytes: usize,
    pub last: Position,
}

impl Index {
    /// Returns the row with the state of an object.
    pub(super) fn find<'a>(
        &self,
        log: &'a impl ReadableTable<Position, &'static [u8]>,
        key: &[u8],
    ) -> Result<Option<(Position, RowBytes<'a>)>, redb::Error> {
        let hash = self.hasher.hash_one(key);
        for &(_, position) in self.live.range((hash, 0)..=(hash, Position::MAX)) {
            let bytes = get(log, position)?;
            if Row::decode(bytes.value())?.record.key == key {
                return Ok(Some((position, bytes)));
            }
        }
        Ok(None)
    }

    pub(super) fn insert(&mut self, key: &[u8], position: Position) {
        self.live.insert((self.hasher.hash_one(key), position));
    }

    /// Records that a row is not the state of its object.
    pub(crate) fn discard(&mut self, position: Position, Row { record, .. }: &Row<'_>) {
        self.live
            .remove(&(self.hasher.hash_one(record.key), position));
        self.obsolete.insert(position);
        self.obsolete_bytes += record.content.len();
    }

    /// Counts a row among the dependents of its base.
    pub(crate) fn hold_base(&mut self, row: &Row<'_>) {
        if let Some(base) = row.base {
            *self.dependents.entry(base).or_default() += 1;
        }
    }
}

/// Returns a row that has to exist.
pub(super) fn get(
    log: &impl ReadableTable<Position, &'static [u8]>,
    position: Position,
) -> Result<RowBytes<'_>, redb::Error> {
    let bytes = log.get(position)?;
    Ok(bytes.ok_or(Malformed("a row of the log is missing"))?)
}
