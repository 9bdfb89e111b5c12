//! Copies a store into a new file of the current format: for a backup, for a restore, and to convert an older format.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use redb::{
    Database, Key, ReadTransaction, ReadableDatabase as _, ReadableTable as _, TableDefinition,
    WriteTransaction,
};

use super::{
    index::Index,
    layout::{DELETIONS, Record, STATE},
    log::{Log, Namesakes},
    open::{
        FILE_NAME, OpenedFile, create_database, damaged_error, io_error, open_file, read_error,
        sync_dir, write_meta,
    },
    read::{self, Chunk},
};
use crate::{FORMAT, OpenError, Revision, StoreOptions, engine::EngineError};

/// The page cache size of a copy, in bytes.
const CACHE_BYTES: usize = 4 << 20;

/// What a copy is for.
#[derive(Clone, Copy)]
enum Purpose {
    /// It keeps the deletions too, so that watches resume.
    Conversion,
    /// It has no history, and its revision is ahead by this much.
    Snapshot(u64),
}

/// Writes the copy, and returns its revision and its number of objects. A failure leaves no file.
fn copy(source: &Database, to: &Path, purpose: Purpose) -> Result<(Revision, u64), OpenError> {
    let copied = create_database(to, CACHE_BYTES).and_then(|target| {
        let filled = fill(source, &target, purpose).map_err(|error| read_error(to, error))?;
        target.close().map_err(|error| read_error(to, error))?;
        Ok(filled)
    });
    if copied.is_err() {
        // The file may not exist, and the original error is the one to report.
        let _ = fs::remove_file(to);
    }
    copied
}

fn fill(
    source: &Database,
    target: &Database,
    purpose: Purpose,
) -> Result<(Revision, u64), redb::Error> {
    let snapshot = source.begin_read()?;
    let (mut index, mut namesakes, mut count) = (Index::default(), Namesakes::default(), 0);
    let options = StoreOptions::without_attributes();
    let mut append = |chunk: Chunk| -> Result<(), redb::Error> {
        let transaction = target.begin_write()?;
        let mut log = Log::open(&transaction, &mut index, &mut namesakes)?;
        for bytes in chunk {
            let record = Record::decode(&bytes)?;
            // An object that a start would reject must fail the copy.
            record.to_object(&options, None)?;
            log.put(record, None)?;
            count += 1;
        }
        drop(log);
        Ok(transaction.commit()?)
    };
    let (last, _) = read::chunks(&snapshot, &mut append)?;
    append(last)?;

    // The metadata comes last, so that an incomplete copy is not a valid store.
    let (transaction, meta) = (target.begin_write()?, read::meta(&snapshot)?);
    copy_table(&snapshot, &transaction, STATE)?;
    let (revision, floor) = match purpose {
        Purpose::Conversion => {
            copy_table(&snapshot, &transaction, DELETIONS)?;
            (meta.revision, meta.floor)
        }
        Purpose::Snapshot(gap) => {
            transaction.open_table(DELETIONS)?;
            let revision = Revision(meta.revision.0.saturating_add(gap));
            (revision, revision)
        }
    };
    write_meta(&transaction, revision, floor)?;
    transaction.commit()?;
    Ok((revision, count))
}

fn copy_table<K: Key + 'static>(
    snapshot: &ReadTransaction,
    transaction: &WriteTransaction,
    definition: TableDefinition<'_, K, &'static [u8]>,
) -> Result<(), redb::Error> {
    let mut target = transaction.open_table(definition)?;
    for row in snapshot.open_table(definition)?.iter()? {
        let (key, value) = row?;
        target.insert(key.value(), value.value())?;
    }
    Ok(())
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Copies the database to a new file, which appears under its final name only when it is complete.
pub(super) fn backup(database: &Database, to: &Path) -> Result<Revision, EngineError> {
    if to.try_exists().map_err(EngineError::failed)? {
        return Err(EngineError::failed(format!(
            "{} already exists: choose a new file name for the backup",
            to.display()
        )));
    }
    let partial = with_suffix(to, &format!(".partial-{}", std::process::id()));
    let (revision, _) =
        copy(database, &partial, Purpose::Snapshot(0)).map_err(EngineError::failed)?;
    if let Err(error) = fs::rename(&partial, to) {
        let _ = fs::remove_file(&partial);
        return Err(EngineError::failed(error));
    }
    let dir = to.parent().filter(|dir| !dir.as_os_str().is_empty());
    sync_dir(dir.unwrap_or(Path::new("."))).map_err(EngineError::failed)?;
    Ok(revision)
}

/// Verifies a store file of any format, and copies it without its history and with a revision that is `gap` ahead. Returns that revision
/// and the number of objects.
pub(crate) fn copy_file(from: &Path, to: &Path, gap: u64) -> Result<(Revision, u64), OpenError> {
    let copied = std::panic::catch_unwind(|| {
        let source = open_file(from, CACHE_BYTES, &Arc::default())?;
        copy(&source.database, to, Purpose::Snapshot(gap)).map_err(|error| match error {
            OpenError::Damaged { .. } => error.with_path(from),
            _ => error,
        })
    });
    // redb can panic on a damaged file.
    copied.unwrap_or_else(|_| {
        let _ = fs::remove_file(to);
        Err(damaged_error(from, "it cannot be read"))
    })
}

/// Returns the files that conversions have left in a data directory.
pub(super) fn kept_files(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let all = (1..FORMAT).map(|format| kept_path(dir, format));
    all.filter(|path| path.exists())
}

fn kept_path(dir: &Path, format: u32) -> PathBuf {
    dir.join(format!("{FILE_NAME}.format-{format}"))
}

/// Replaces a store file of an older format with one of the current format, and keeps the old one under another name. The last rename
/// is the only step that changes what a start finds, so after a crash the store is either the old one or the new one.
pub(super) fn convert(dir: &Path, old: &OpenedFile) -> Result<(), OpenError> {
    let (path, format) = (dir.join(FILE_NAME), old.meta.format);
    let (new, kept) = (with_suffix(&path, ".converting"), kept_path(dir, format));
    tracing::info!(path = %path.display(), from = format, to = FORMAT, "converting the store's format");
    copy(&old.database, &new, Purpose::Conversion).map_err(|error| match error {
        OpenError::Io { source, .. } => {
            let message = format!(
                "failed to convert the store from format {format} to format {FORMAT}: {source}; the store is unchanged; the conversion needs as much free space as this file has bytes, at most"
            );
            io_error(&path, std::io::Error::other(message))
        }
        other => other.with_path(&path),
    })?;
    copy_access(&path, &new).map_err(|error| io_error(&new, error))?;
    // An interrupted conversion may have made the link already.
    let _ = fs::remove_file(&kept);
    fs::hard_link(&path, &kept).map_err(|error| io_error(&kept, error))?;
    sync_dir(dir)?;
    fs::rename(&new, &path).map_err(|error| io_error(&path, error))?;
    sync_dir(dir)
}

/// Gives a file the mode and the owner of another, so that the service can open what a command of root has converted.
fn copy_access(from: &Path, to: &Path) -> std::io::Result<()> {
    let old = fs::metadata(from)?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt as _, chown};
        // Only root can give a file away. Any other user has opened the old file through its group, and can keep that.
        let _ = chown(to, None, Some(old.gid()));
        let _ = chown(to, Some(old.uid()), None);
    }
    fs::set_permissions(to, old.permissions())
}
