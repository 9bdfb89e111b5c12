//! Writes a new store file from a [`Snapshot`].
//!
//! That is how a file is created, converted, repaired, shrunk and given another key. A backup is the same entries as a stream.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use redb::{CompactionMode, Database, WriteTransaction};

use super::{
    layout::{self, DELETIONS, LOG, Place, Position, Record, Row, STATE},
    open::{create_database, read_error, write_meta},
    read,
};
use crate::{Handle, Object, OpenError, Revision, Snapshot, delta, encryption::EncryptionKey};

/// The page cache size of a new file, and the bytes that are committed to it at a time.
const CACHE_BYTES: usize = 4 << 20;
const COMMIT_BYTES: usize = 16 << 20;

/// The place of a stored value.
pub(crate) enum Entry<'a> {
    Log(Position),
    Deletion(u64),
    State(&'a str),
}

/// A whole row that its namesakes may be stored as differences from.
struct Base {
    position: Position,
    /// The opened row.
    row: Vec<u8>,
}

fn record<'a>(object: &Object, key: &'a [u8], content: &'a [u8]) -> Record<'a> {
    Record {
        key,
        created: object.created,
        revision: object.revision,
        version_at: layout::length(object.version_at),
        content,
    }
}

/// Returns the stored row of an object. It is decrypted again and compared with the object, so that no fault of this code or of the
/// machine's memory passes for a good copy.
fn log_row(
    object: &Object,
    position: Position,
    bases: &mut Vec<Base>,
    key: &EncryptionKey,
) -> Result<Vec<u8>, redb::Error> {
    let encoded_key = layout::encode_key(&object.key);
    let json = object.body().concat();
    let whole = record(object, &encoded_key, &json);
    let mut shared = None;
    for base in bases.iter().rev() {
        if let Some(delta) = delta::encode_if_small(Row::decode(&base.row)?.record.content, &json) {
            shared = Some((base, delta));
            break;
        }
    }
    let row = match &shared {
        Some((base, delta)) => Row {
            base: Some(base.position),
            record: Record {
                content: delta,
                ..whole
            },
        },
        None => Row {
            base: None,
            record: whole,
        },
    };
    let stored = row.seal(key, Place::Log(position));

    let opened = layout::open_row(key, Place::Log(position), &stored)?;
    let base = shared.as_ref().map(|(base, _)| base.row.as_slice());
    if read::expand(&Row::decode(&opened)?, base)? != whole.encode() {
        let message = format!("the copy of {} differs from it", whole.describe());
        return Err(redb::Error::Corrupted(message));
    }
    if shared.is_none() && json.len() >= delta::MIN_BYTES {
        if bases.len() == delta::BASES_PER_NAME {
            bases.remove(0);
        }
        bases.push(Base {
            position,
            row: opened,
        });
    }
    Ok(stored)
}

fn name_of(object: &Handle) -> (&str, &str) {
    (object.key().resource.as_str(), object.key().name())
}

/// Gives `visit` each entry of a snapshot with its sealed value.
pub(crate) fn entries(
    mut snapshot: Snapshot,
    key: &EncryptionKey,
    mut visit: impl FnMut(Entry<'_>, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    snapshot.objects.sort_by(|a, b| name_of(a).cmp(&name_of(b)));
    let mut position = 0;
    for namesakes in snapshot.objects.chunk_by(|a, b| name_of(a) == name_of(b)) {
        let mut bases = Vec::new();
        for handle in namesakes {
            position += 1;
            let stored = log_row(&handle.object(), position, &mut bases, key);
            visit(Entry::Log(position), &stored.map_err(io::Error::other)?)?;
        }
    }
    for object in &snapshot.deletions {
        let encoded_key = layout::encode_key(&object.key);
        let json = object.body().concat();
        let row = Row {
            base: None,
            record: record(object, &encoded_key, &json),
        };
        let revision = object.revision.0;
        visit(
            Entry::Deletion(revision),
            &row.seal(key, Place::Deletion(revision)),
        )?;
    }
    for (name, value) in &snapshot.states {
        let stored = layout::seal_state(key, name, value);
        layout::open_state(key, name, &stored).map_err(io::Error::other)?;
        visit(Entry::State(name), &stored)?;
    }
    Ok(())
}

/// A store file that is being written. It is removed unless it is finished.
pub(crate) struct NewFile {
    /// It comes first, because it has to be dropped before its database.
    transaction: Option<WriteTransaction>,
    database: Option<Database>,
    uncommitted: usize,
    path: PathBuf,
    is_finished: bool,
}

impl NewFile {
    pub(crate) fn create(path: &Path) -> Result<Self, OpenError> {
        let mut file = Self {
            transaction: None,
            database: None,
            uncommitted: 0,
            path: path.to_owned(),
            is_finished: false,
        };
        file.database = Some(create_database(path, CACHE_BYTES)?);
        Ok(file)
    }

    fn take_transaction(&mut self) -> Result<WriteTransaction, redb::Error> {
        match (self.transaction.take(), &self.database) {
            (Some(transaction), _) => Ok(transaction),
            (None, Some(database)) => Ok(database.begin_write()?),
            (None, None) => Err(redb::Error::DatabaseClosed),
        }
    }

    fn try_insert(&mut self, entry: &Entry<'_>, value: &[u8]) -> Result<(), redb::Error> {
        let transaction = self.take_transaction()?;
        match *entry {
            Entry::Log(position) => drop(transaction.open_table(LOG)?.insert(position, value)?),
            Entry::Deletion(at) => drop(transaction.open_table(DELETIONS)?.insert(at, value)?),
            Entry::State(name) => drop(transaction.open_table(STATE)?.insert(name, value)?),
        }
        self.uncommitted += value.len();
        if self.uncommitted < COMMIT_BYTES {
            self.transaction = Some(transaction);
            return Ok(());
        }
        self.uncommitted = 0;
        Ok(transaction.commit()?)
    }

    pub(crate) fn insert(&mut self, entry: &Entry<'_>, value: &[u8]) -> io::Result<()> {
        self.try_insert(entry, value).map_err(|error| match error {
            redb::Error::Io(error) => error,
            other => io::Error::other(other),
        })
    }

    /// Writes the metadata. That comes last, so that an incomplete file is not a valid store.
    pub(crate) fn finish(
        mut self,
        revision: Revision,
        floor: Revision,
        key_id: &str,
    ) -> Result<(), OpenError> {
        let mut finish = || -> Result<(), redb::Error> {
            let transaction = self.take_transaction()?;
            transaction.open_table(LOG)?;
            transaction.open_table(DELETIONS)?;
            transaction.open_table(STATE)?;
            write_meta(&transaction, revision, floor, key_id)?;
            transaction.commit()?;
            let mut database = self.database.take().ok_or(redb::Error::DatabaseClosed)?;
            // redb has grown the file by doubling.
            database.compact(CompactionMode::Balanced)?;
            Ok(database.close()?)
        };
        finish().map_err(|error| read_error(&self.path, error))?;
        self.is_finished = true;
        Ok(())
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if !self.is_finished {
            // The file may not exist, and the original error is the one to report.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Writes a new store file. A failure leaves none.
pub(super) fn write_file(
    snapshot: Snapshot,
    key: &EncryptionKey,
    path: &Path,
) -> Result<(), OpenError> {
    let revision = snapshot.revision;
    let floor = snapshot.floor;
    let mut file = NewFile::create(path)?;
    entries(snapshot, key, |entry, value| file.insert(&entry, value))
        .map_err(|error| super::io_error(path, error))?;
    file.finish(revision, floor, &key.id)
}

/// Writes the file that is to replace a store file, with that one's mode and owner, and returns its path. So the service can open what
/// a command of root has converted.
pub(super) fn write_successor(
    snapshot: Snapshot,
    key: &EncryptionKey,
    path: &Path,
) -> Result<PathBuf, OpenError> {
    let new = successor_path(path);
    write_file(snapshot, key, &new)?;
    // A repair also replaces a file that has been deleted.
    if let Ok(old) = fs::metadata(path) {
        #[cfg(unix)]
        {
            use std::os::unix::fs::{MetadataExt as _, chown};
            // Only root can give a file away. Any other user has opened the old file through its group, and can keep that.
            let _ = chown(&new, None, Some(old.gid()));
            let _ = chown(&new, Some(old.uid()), None);
        }
        fs::set_permissions(&new, old.permissions())
            .map_err(|error| super::io_error(&new, error))?;
    }
    Ok(new)
}

pub(super) fn successor_path(path: &Path) -> PathBuf {
    path.with_added_extension("converting")
}
