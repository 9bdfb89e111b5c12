//! Appends to the log, and sweeps what it has replaced.
//!
//! A state is stored as its difference from an earlier one of the same object, or from an object of the same name in another namespace,
//! as the Works of one template are. If it resembles neither, it is stored whole, and later rows can take it as their base.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
};

use redb::{Table, WriteTransaction};

use super::{
    index::{Index, Rows},
    layout::{LOG, Place, Position, Record, Row},
    read,
};
use crate::{Revision, delta, encryption::EncryptionKey};

/// A sweep starts at this many obsolete rows, or at this many bytes of them. Rows that go together share their pages.
const SWEEP_ROWS: usize = 1024;
const SWEEP_BYTES: usize = 1 << 20;
/// The number of names whose bases are remembered. Beyond it they are forgotten, which costs each name one more whole row.
const MAX_NAMES: usize = 50_000;

/// The latest whole rows of each name, by the hash of the resource and the name. They are only tried, so a collision does no harm.
#[derive(Default)]
pub(super) struct Namesakes {
    bases: HashMap<u64, [Position; delta::BASES_PER_NAME]>,
    hasher: RandomState,
}

/// The current state of an object, as far as a write needs it.
#[derive(Clone, Copy)]
pub(super) struct Head {
    position: Position,
    pub created: Revision,
    pub revision: Revision,
}

/// The log within one transaction. After an error, or if the transaction has changes and is not committed, the index is wrong.
pub(super) struct Log<'a> {
    rows: Rows<'a, Table<'a, Position, &'static [u8]>>,
    key: &'a EncryptionKey,
    index: &'a mut Index,
    namesakes: &'a mut Namesakes,
}

impl<'a> Log<'a> {
    pub(super) fn open(
        transaction: &'a WriteTransaction,
        key: &'a EncryptionKey,
        index: &'a mut Index,
        namesakes: &'a mut Namesakes,
    ) -> Result<Self, redb::Error> {
        Ok(Self {
            rows: Rows {
                table: transaction.open_table(LOG)?,
                key: Some(key),
            },
            key,
            index,
            namesakes,
        })
    }

    pub(super) fn head(&self, key: &[u8]) -> Result<Option<Head>, redb::Error> {
        let Some((position, bytes)) = self.index.find(&self.rows, key)? else {
            return Ok(None);
        };
        let record = Row::decode(&bytes)?.record;
        Ok(Some(Head {
            position,
            created: record.created,
            revision: record.revision,
        }))
    }

    /// Appends a whole record as the state that follows `head`.
    pub(super) fn put(
        &mut self,
        record: Record<'_>,
        head: Option<Head>,
    ) -> Result<(), redb::Error> {
        let own_base = head.map(|head| self.discard(head)).transpose()?;
        let mut shared = None;
        if record.content.len() >= delta::MIN_BYTES {
            shared = self.share(&record, own_base)?;
        }
        let (base, content) = match &shared {
            Some((base, delta)) => (Some(*base), delta.as_slice()),
            None => (None, record.content),
        };
        let record = Record { content, ..record };
        let position = self.append(&Row { base, record })?;
        self.index.insert(record.key, position);
        Ok(())
    }

    /// Appends the mark of a deletion. Returns the row for the table `deletions`.
    pub(super) fn delete(
        &mut self,
        head: Head,
        revision: Revision,
    ) -> Result<Vec<u8>, redb::Error> {
        let bytes = self.rows.get(head.position)?;
        let row = Row::decode(&bytes)?;
        let base = row.base.map(|base| self.rows.get(base)).transpose()?;
        let whole = read::expand(&row, base.as_deref())?;
        let last = Record {
            revision,
            ..Record::decode(&whole)?
        };
        self.index.discard(head.position, &row);
        let mark = Row {
            base: None,
            record: Record {
                content: &[],
                ..last
            },
        };
        let position = self.append(&mark)?;
        self.index.discard(position, &mark);
        let row = Row {
            base: None,
            record: last,
        };
        Ok(row.seal(self.key, Place::Deletion(revision.0)))
    }

    fn append(&mut self, row: &Row<'_>) -> Result<Position, redb::Error> {
        self.index.last += 1;
        self.index.hold_base(row);
        self.insert(self.index.last, row)?;
        Ok(self.index.last)
    }

    fn insert(&mut self, position: Position, row: &Row<'_>) -> Result<(), redb::Error> {
        let stored = row.seal(self.key, Place::Log(position));
        let replaced = self.rows.table.insert(position, stored.as_slice())?;
        self.index.bytes += stored.len() as u64;
        self.index.bytes -= replaced.map_or(0, |row| row.value().len() as u64);
        Ok(())
    }

    /// Leaves the row of a state to the next sweep. Returns the base that the object's next state may have.
    fn discard(&mut self, Head { position, .. }: Head) -> Result<Position, redb::Error> {
        let bytes = self.rows.get(position)?;
        let row = Row::decode(&bytes)?;
        self.index.discard(position, &row);
        Ok(row.base.unwrap_or(position))
    }

    /// Returns a base and the record's difference from it. Without one, the next row becomes a base for the record's namesakes.
    fn share(
        &mut self,
        record: &Record<'_>,
        own_base: Option<Position>,
    ) -> Result<Option<(Position, Vec<u8>)>, redb::Error> {
        let Namesakes { bases, hasher } = &mut *self.namesakes;
        let (resource, path) = record.key_parts()?;
        let name = (path.split_once('/')).map(|(_, name)| hasher.hash_one((resource, name)));
        let others = name.and_then(|name| bases.get(&name)).into_iter().flatten();
        let others = others.filter(|&&base| base != 0 && Some(base) != own_base);
        for &base in own_base.iter().chain(others) {
            // A sweep may have taken the base.
            let Some(bytes) = self.rows.find(base)? else {
                continue;
            };
            let whole = Row::decode(&bytes)?.record;
            // A status can double an object. Beside a namesake it has to become a base, or each of the others would hold its own.
            let delta = if whole.created == record.created {
                delta::encode_within(whole.content, record.content, record.content.len() / 2)
            } else {
                delta::encode_if_small(whole.content, record.content)
            };
            if let Some(delta) = delta {
                return Ok(Some((base, delta)));
            }
        }
        if let Some(name) = name {
            if bases.len() >= MAX_NAMES {
                bases.clear();
            }
            let latest = bases.entry(name).or_default();
            latest.rotate_right(1);
            latest[0] = self.index.last + 1;
        }
        Ok(None)
    }

    pub(crate) fn needs_sweep(&self) -> bool {
        self.index.obsolete.len() >= SWEEP_ROWS || self.index.obsolete_bytes >= SWEEP_BYTES
    }

    /// Removes all obsolete rows. One that is still a base loses its key, and goes with its last dependent. A partial sweep could remove
    /// the mark of a deletion before the state that it hides.
    pub(crate) fn sweep(&mut self) -> Result<(), redb::Error> {
        // A delta comes after its base, so from the end each base is met when its obsolete dependents are gone.
        while let Some(position) = self.index.obsolete.pop_last() {
            let bytes = self.rows.get(position)?;
            let mut row = Row::decode(&bytes)?;
            if self.index.dependents.contains_key(&position) {
                row.record.key = &[];
                self.insert(position, &row)?;
                continue;
            }
            if let Some(removed) = self.rows.table.remove(position)? {
                self.index.bytes -= removed.value().len() as u64;
            }
            if let Some(base) = row.base {
                self.release(base)?;
            }
        }
        self.index.obsolete_bytes = 0;
        Ok(())
    }

    fn release(&mut self, base: Position) -> Result<(), redb::Error> {
        let dependents = self.index.dependents.entry(base).or_insert(1);
        *dependents -= 1;
        if *dependents == 0 {
            self.index.dependents.remove(&base);
            let bytes = self.rows.get(base)?;
            if Row::decode(&bytes)?.record.key.is_empty() {
                self.index.obsolete.insert(base);
            }
        }
        Ok(())
    }
}
