//! Appends to the log, and sweeps what it has replaced.
//!
//! A state is stored as its difference from an earlier one of the same object, or from an object of the same name in another namespace,
//! as the Works of one template are. If it resembles neither, it is stored whole, and later rows can take it as their base.
//! A Secret is always whole and never a base, so that no other object keeps its content in the file.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
};

use redb::{ReadableTable as _, Table, WriteTransaction};

use super::{
    index::{self, Index},
    layout::{LOG, Position, Record, Row},
    read,
};
use crate::{Revision, delta};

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
    table: Table<'a, Position, &'static [u8]>,
    index: &'a mut Index,
    namesakes: &'a mut Namesakes,
    has_obsolete_secret: bool,
}

impl<'a> Log<'a> {
    pub(super) fn open(
        transaction: &'a WriteTransaction,
        index: &'a mut Index,
        namesakes: &'a mut Namesakes,
    ) -> Result<Self, redb::Error> {
        Ok(Self {
            table: transaction.open_table(LOG)?,
            index,
            namesakes,
            has_obsolete_secret: false,
        })
    }

    pub(super) fn head(&self, key: &[u8]) -> Result<Option<Head>, redb::Error> {
        let Some((position, bytes)) = self.index.find(&self.table, key)? else {
            return Ok(None);
        };
        let record = Row::decode(bytes.value())?.record;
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
        let own_base = head.map(|head| self.discard(head)).transpose()?.flatten();
        let mut shared = None;
        if record.content.len() >= delta::MIN_BYTES && !record.is_confidential() {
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

    /// Appends the mark of a deletion. Returns the encoded record of the last state, with the revision of the deletion.
    pub(super) fn delete(
        &mut self,
        head: Head,
        revision: Revision,
    ) -> Result<Vec<u8>, redb::Error> {
        let last = {
            let bytes = index::get(&self.table, head.position)?;
            let mut row = Row::decode(bytes.value())?;
            row.record.revision = revision;
            read::expand(&self.table, &row)?
        };
        self.discard(head)?;
        let record = Record {
            content: &[],
            ..Record::decode(&last)?
        };
        let mark = Row { base: None, record };
        let position = self.append(&mark)?;
        self.index.discard(position, &mark);
        Ok(last)
    }

    fn append(&mut self, row: &Row<'_>) -> Result<Position, redb::Error> {
        self.index.last += 1;
        self.index.hold_base(row);
        self.table
            .insert(self.index.last, row.encode().as_slice())?;
        Ok(self.index.last)
    }

    /// Leaves the row of a state to the next sweep. Returns the base that the object's next state may have.
    fn discard(&mut self, Head { position, .. }: Head) -> Result<Option<Position>, redb::Error> {
        let bytes = index::get(&self.table, position)?;
        let row = Row::decode(bytes.value())?;
        self.index.discard(position, &row);
        let is_secret = row.base.is_none() && row.record.is_confidential();
        self.has_obsolete_secret |= is_secret;
        Ok((!is_secret).then_some(row.base.unwrap_or(position)))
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
            let Some(bytes) = self.table.get(base)? else {
                continue;
            };
            let whole = Row::decode(bytes.value())?.record;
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
        self.has_obsolete_secret
            || self.index.obsolete.len() >= SWEEP_ROWS
            || self.index.obsolete_bytes >= SWEEP_BYTES
    }

    /// Removes all obsolete rows. One that is still a base loses its key, and goes with its last dependent. A partial sweep could remove
    /// the mark of a deletion before the state that it hides.
    pub(crate) fn sweep(&mut self) -> Result<(), redb::Error> {
        // A delta comes after its base, so from the end each base is met when its obsolete dependents are gone.
        while let Some(position) = self.index.obsolete.pop_last() {
            if self.index.dependents.contains_key(&position) {
                let bytes = index::get(&self.table, position)?;
                let mut row = Row::decode(bytes.value())?;
                row.record.key = &[];
                let retired = row.encode();
                drop(bytes);
                self.table.insert(position, retired.as_slice())?;
                continue;
            }
            let row = self.table.remove(position)?;
            let base = row.map(|bytes| Row::decode(bytes.value()).map(|row| row.base));
            if let Some(base) = base.transpose()?.flatten() {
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
            let bytes = index::get(&self.table, base)?;
            if Row::decode(bytes.value())?.record.key.is_empty() {
                self.index.obsolete.insert(base);
            }
        }
        Ok(())
    }
}
