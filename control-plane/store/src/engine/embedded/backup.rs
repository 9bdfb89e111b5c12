//! Backups, which copy the live objects and the state blobs from one snapshot, and their verification during a restore.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use redb::{
    Database, Key, ReadTransaction, ReadableDatabase as _, ReadableTable as _,
    ReadableTableMetadata as _, TableDefinition, Value,
};

use super::{
    layout::{self, DELETIONS, META, OBJECTS, STATE},
    open::{self, create_database, open_file, read_error, sync_dir, write_meta},
};
use crate::{OpenError, Revision, StoreOptions, engine::EngineError};

/// The number of rows copied per commit, which bounds the memory use of a backup.
const ROWS_PER_COMMIT: usize = 500;

/// The page cache size of the backup file, in bytes.
const CACHE_BYTES: usize = 4 << 20;

/// Copies the database to a new file, which appears under its final name only when it is complete.
pub(super) fn backup(database: &Database, to: &Path) -> Result<Revision, EngineError> {
    if to.try_exists().map_err(EngineError::failed)? {
        return Err(EngineError::failed(format!(
            "{} already exists: choose a new file name for the backup",
            to.display()
        )));
    }
    let partial = partial(to);
    let copied = copy(database, &partial).and_then(|revision| {
        std::fs::rename(&partial, to).map_err(EngineError::failed)?;
        let dir = to.parent().filter(|dir| !dir.as_os_str().is_empty());
        sync_dir(dir.unwrap_or(Path::new("."))).map_err(EngineError::failed)?;
        Ok(revision)
    });
    if copied.is_err() {
        // The file may not exist, and the original error is the one to report.
        let _ = std::fs::remove_file(&partial);
    }
    copied
}

fn partial(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".partial-{}", std::process::id()));
    name.into()
}

fn copy(database: &Database, to: &Path) -> Result<Revision, EngineError> {
    let copy = create_database(to, CACHE_BYTES).map_err(EngineError::failed)?;
    let snapshot = database.begin_read().map_err(EngineError::failed)?;
    let copied = || -> Result<Revision, redb::Error> {
        let meta = snapshot.open_table(META)?;
        let number = |name| {
            open::read_meta_u64(&meta, name)?
                .map(Revision)
                .ok_or_else(|| redb::Error::Corrupted(format!("the meta table has no {name}")))
        };
        let revision = number("revision")?;
        copy_table(&snapshot, &copy, OBJECTS)?;
        copy_table(&snapshot, &copy, STATE)?;
        // Write the metadata last, so that an incomplete copy is not a valid store.
        let transaction = copy.begin_write()?;
        // Deleted objects are left out, so the copy has no history.
        transaction.open_table(DELETIONS)?;
        write_meta(&transaction, revision, revision)?;
        transaction.commit()?;
        Ok(revision)
    };
    copied().map_err(EngineError::failed)
}

fn copy_table<K: Key + 'static, V: Value + 'static>(
    snapshot: &ReadTransaction,
    copy: &Database,
    definition: TableDefinition<'_, K, V>,
) -> Result<(), redb::Error> {
    let source = snapshot.open_table(definition)?;
    let mut rows = source.iter()?;
    loop {
        let transaction = copy.begin_write()?;
        let mut count = 0;
        {
            let mut target = transaction.open_table(definition)?;
            for row in rows.by_ref().take(ROWS_PER_COMMIT) {
                let (key, value) = row?;
                target.insert(key.value(), value.value())?;
                count += 1;
            }
        }
        transaction.commit()?;
        if count < ROWS_PER_COMMIT {
            return Ok(());
        }
    }
}

/// Verifies every object in a copy of a backup and bumps its revision by `gap`. Returns the new revision and the object count.
///
/// All history before the new revision is discarded, because clients may hold revisions that were issued after the backup.
pub(crate) fn verify_and_advance(
    path: &Path,
    options: &StoreOptions,
    gap: u64,
) -> Result<(Revision, u64), OpenError> {
    let opened = open_file(path, CACHE_BYTES, &Arc::default())?;
    let database = opened.database;
    let checked = || -> Result<u64, redb::Error> {
        let snapshot = database.begin_read()?;
        let objects = snapshot.open_table(OBJECTS)?;
        let mut count = 0;
        for row in objects.iter()? {
            let (key, value) = row?;
            let key = layout::decode_key(key.value()).map_err(redb::StorageError::from)?;
            layout::decode_object(key, value.value(), options).map_err(redb::StorageError::from)?;
            count += 1;
        }
        if count != objects.len()? {
            return Err(redb::Error::Corrupted("objects are missing".into()));
        }
        Ok(count)
    };
    let count = checked().map_err(|error| read_error(path, error))?;
    let revision = Revision(opened.revision.0.saturating_add(gap));
    let advanced = || -> Result<(), redb::Error> {
        let transaction = database.begin_write()?;
        {
            let mut deletions = transaction.open_table(DELETIONS)?;
            deletions.retain(|_, _| false)?;
        }
        write_meta(&transaction, revision, revision)?;
        transaction.commit()?;
        Ok(())
    };
    advanced().map_err(|error| read_error(path, error))?;
    database.close().map_err(|error| read_error(path, error))?;
    Ok((revision, count))
}
