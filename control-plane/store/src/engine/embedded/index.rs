//! What the writer has to know about the log. Nothing of it is stored: one pass over the log [reads](super::read) it.

use std::{
    collections::{BTreeSet, HashMap},
    hash::{BuildHasher as _, RandomState},
};

use redb::ReadableTable;

use super::layout::{self, Malformed, Place, Position, Row};
use crate::encryption::EncryptionKey;

/// The table `log` with its key. Every row that is read from it is checked.
pub(super) struct Rows<'a, T> {
    pub table: T,
    /// `None` for the formats 3 and 4, whose rows are not sealed.
    pub key: Option<&'a EncryptionKey>,
}

impl<T: ReadableTable<Position, &'static [u8]>> Rows<'_, T> {
    pub(super) fn open(&self, position: Position, stored: &[u8]) -> Result<Vec<u8>, redb::Error> {
        match self.key {
            Some(key) => layout::open_row(key, Place::Log(position), stored),
            None => Ok(stored.to_vec()),
        }
    }

    pub(super) fn find(&self, position: Position) -> Result<Option<Vec<u8>>, redb::Error> {
        let stored = self.table.get(position)?;
        stored
            .map(|stored| self.open(position, stored.value()))
            .transpose()
    }

    /// Returns a row that has to exist.
    pub(super) fn get(&self, position: Position) -> Result<Vec<u8>, redb::Error> {
        Ok(self
            .find(position)?
            .ok_or(Malformed("a row of the log is missing"))?)
    }
}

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
    /// The stored bytes of all rows.
    pub bytes: u64,
}

impl Index {
    /// Returns the row with the state of an object.
    pub(super) fn find(
        &self,
        log: &Rows<'_, impl ReadableTable<Position, &'static [u8]>>,
        key: &[u8],
    ) -> Result<Option<(Position, Vec<u8>)>, redb::Error> {
        let hash = self.hasher.hash_one(key);
        for &(_, position) in self.live.range((hash, 0)..=(hash, Position::MAX)) {
            let bytes = log.get(position)?;
            if Row::decode(&bytes)?.record.key == key {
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
