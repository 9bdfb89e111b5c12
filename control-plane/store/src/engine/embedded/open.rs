//! Creation, validation and locking of the store file.

use std::{
    fs::{File, OpenOptions},
    io,
    path::Path,
    sync::Arc,
};

use redb::{Database, DatabaseError, ReadableDatabase, ReadableTable as _, TableError};

use super::{
    copy,
    file::{CountedFile, IoStats},
    layout::{DELETIONS, LOG, MAGIC, META, STATE},
    read::{self, Meta},
};
use crate::{FORMAT, OpenError, Revision, StoreOptions, engine::FIRST_REVISION};

/// The name of the file in the data directory.
pub(crate) const FILE_NAME: &str = "store.redb";

/// The name of the store file while a restore is in progress.
pub(crate) const RESTORING_NAME: &str = "store.redb.restoring";

/// A store file that passed validation.
pub(super) struct OpenedFile {
    pub database: Database,
    pub meta: Meta,
}

/// Opens the store file of a data directory, which it creates or converts if necessary.
pub(super) fn open(
    dir: &Path,
    options: &StoreOptions,
    io_stats: &Arc<IoStats>,
) -> Result<OpenedFile, OpenError> {
    let path = dir.join(FILE_NAME);
    if !path
        .try_exists()
        .map_err(|source| io_error(&path, source))?
    {
        let restoring = dir.join(RESTORING_NAME);
        if restoring.exists() {
            return Err(damaged_error(
                &restoring,
                "a restore into this directory was interrupted; run the restore again",
            ));
        }
        create_store(dir, &path, options)?;
    }
    let mut opened = open_file(&path, options.engine_cache_bytes, io_stats)?;
    if opened.meta.format != FORMAT {
        copy::convert(dir, &opened)?;
        opened = open_file(&path, options.engine_cache_bytes, io_stats)?;
    }
    for kept in copy::kept_files(dir) {
        tracing::warn!(
            "{} is the store from before its conversion, with the Secrets that it had then: remove it when you will not go back to the earlier version",
            kept.display()
        );
    }
    Ok(opened)
}

/// Opens an existing store file. It verifies the checksum of every page, so that damage is detected at startup and not later as a
/// missing object.
pub(super) fn open_file(
    path: &Path,
    cache_bytes: usize,
    io_stats: &Arc<IoStats>,
) -> Result<OpenedFile, OpenError> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(path)
        .map_err(|source| io_error(path, source))?;
    let len = file
        .metadata()
        .map_err(|source| io_error(path, source))?
        .len();
    if len == 0 {
        // redb would initialize an empty file as a new database.
        return Err(damaged_error(path, "the file is empty"));
    }
    validate_read_only(path)?;
    let database = database(path, file, cache_bytes, io_stats)?;
    let meta = validate_meta(path, &database)?;
    Ok(OpenedFile { database, meta })
}

/// Rejects a foreign file or an unsupported format before anything writes to it. A file that needs crash repair cannot be opened
/// read-only, so it is validated only after the repair.
fn validate_read_only(path: &Path) -> Result<(), OpenError> {
    match Database::builder().set_cache_size(0).open_read_only(path) {
        Ok(database) => validate_meta(path, &database).map(|_| ()),
        Err(DatabaseError::RepairAborted) => Ok(()),
        Err(error) => Err(database_error(path, error)),
    }
}

/// Reads a state blob without writing to the store file. Returns `None` too if the file is missing, damaged or needs crash repair.
pub(crate) fn peek_state(dir: &Path, name: &str) -> Option<Vec<u8>> {
    let read = || {
        let database = Database::builder()
            .set_cache_size(0)
            .open_read_only(dir.join(FILE_NAME))
            .ok()?;
        let states = database.begin_read().ok()?.open_table(STATE).ok()?;
        Some(states.get(name).ok()??.value().to_vec())
    };
    // redb can panic on a damaged file, which the real open then reports.
    std::panic::catch_unwind(read).ok().flatten()
}

fn database(
    path: &Path,
    file: File,
    cache_bytes: usize,
    io_stats: &Arc<IoStats>,
) -> Result<Database, OpenError> {
    let file = CountedFile::new(file, Arc::clone(io_stats));
    let mut builder = Database::builder();
    builder
        .set_cache_size(cache_bytes)
        .set_check_integrity_on_open(true);
    builder
        .create_with_backend(file)
        .map_err(|error| database_error(path, error))
}

/// Creates an empty store under a temporary name and links it into place, so that a crash leaves a complete file or none.
fn create_store(dir: &Path, path: &Path, options: &StoreOptions) -> Result<(), OpenError> {
    std::fs::create_dir_all(dir).map_err(|source| io_error(dir, source))?;
    let new = dir.join(format!("{FILE_NAME}.new-{}", std::process::id()));
    init_file(&new, options.engine_cache_bytes)?;
    // Unlike a rename, a hard link does not replace a store that another process created meanwhile.
    let linked = std::fs::hard_link(&new, path);
    let removed = std::fs::remove_file(&new);
    match linked {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        other => other.map_err(|source| io_error(path, source))?,
    }
    removed.map_err(|source| io_error(&new, source))?;
    sync_dir(dir)
}

fn init_file(path: &Path, cache_bytes: usize) -> Result<(), OpenError> {
    let database = create_database(path, cache_bytes)?;
    let init_tables = || -> Result<(), redb::Error> {
        let transaction = database.begin_write()?;
        write_meta(&transaction, FIRST_REVISION, FIRST_REVISION)?;
        transaction.open_table(LOG)?;
        transaction.open_table(DELETIONS)?;
        transaction.open_table(STATE)?;
        transaction.commit()?;
        Ok(())
    };
    init_tables().map_err(|error| storage_error(path, error))
}

/// Creates an empty database, truncating any existing file.
pub(super) fn create_database(path: &Path, cache_bytes: usize) -> Result<Database, OpenError> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(true);
    #[cfg(unix)]
    {
        // The store contains Secrets.
        use std::os::unix::fs::OpenOptionsExt as _;
        options.mode(0o600);
    }
    let file = options
        .open(path)
        .map_err(|source| io_error(path, source))?;
    database(path, file, cache_bytes, &Arc::default())
}

pub(super) fn write_meta(
    transaction: &redb::WriteTransaction,
    revision: Revision,
    floor: Revision,
) -> Result<(), redb::Error> {
    let mut meta = transaction.open_table(META)?;
    meta.insert("magic", MAGIC)?;
    meta.insert("format", FORMAT.to_le_bytes().as_slice())?;
    meta.insert("revision", revision.0.to_le_bytes().as_slice())?;
    meta.insert("floor", floor.0.to_le_bytes().as_slice())?;
    Ok(())
}

/// Validates the magic value and the format version.
fn validate_meta(path: &Path, database: &impl ReadableDatabase) -> Result<Meta, OpenError> {
    let failed = |error| storage_error(path, error);
    let snapshot = database
        .begin_read()
        .map_err(|error| failed(error.into()))?;
    let magic = match snapshot.open_table(META) {
        Ok(meta) => meta
            .get_owned("magic")
            .map_err(|error| failed(error.into()))?,
        Err(TableError::Storage(error)) => return Err(failed(error.into())),
        Err(_) => None,
    };
    if magic.is_none_or(|magic| magic.value() != MAGIC) {
        return Err(foreign_error(
            path,
            "the database belongs to another program",
        ));
    }
    let found = read::format(&snapshot).map_err(failed)?;
    if !(1..=FORMAT).contains(&found) {
        return Err(OpenError::Format {
            path: path.to_owned(),
            found,
            expected: FORMAT,
        });
    }
    read::meta(&snapshot).map_err(failed)
}

/// Syncs a directory, which makes renames and links in it durable.
pub(crate) fn sync_dir(dir: &Path) -> Result<(), OpenError> {
    File::open(dir)
        .and_then(|dir| dir.sync_all())
        .map_err(|source| io_error(dir, source))
}

fn database_error(path: &Path, error: DatabaseError) -> OpenError {
    match error {
        DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch => {
            OpenError::Locked {
                path: path.to_owned(),
            }
        }
        DatabaseError::UpgradeRequired(version) => damaged_error(
            path,
            format!("its redb file format {version} is older than any that Evenkeel has used"),
        ),
        DatabaseError::Storage(error) => storage_error(path, error.into()),
        other => damaged_error(path, other),
    }
}

fn storage_error(path: &Path, error: redb::Error) -> OpenError {
    match error {
        redb::Error::Io(source) if source.kind() == io::ErrorKind::InvalidData => {
            foreign_error(path, source)
        }
        redb::Error::Io(source) => io_error(path, source),
        other => damaged_error(path, other),
    }
}

pub(crate) fn io_error(path: &Path, source: io::Error) -> OpenError {
    let path = path.to_owned();
    match source.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            OpenError::NotWritable { path, source }
        }
        io::ErrorKind::UnexpectedEof => damaged_error(&path, "the file is truncated"),
        _ => OpenError::Io { path, source },
    }
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "accepts both strings and errors, most of which are temporaries"
)]
pub(crate) fn damaged_error(path: &Path, reason: impl ToString) -> OpenError {
    OpenError::Damaged {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "accepts both strings and errors, most of which are temporaries"
)]
fn foreign_error(path: &Path, reason: impl ToString) -> OpenError {
    OpenError::Foreign {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

/// Converts a redb error from reading `path` into an [`OpenError`].
pub(super) fn read_error(path: &Path, error: impl Into<redb::Error>) -> OpenError {
    storage_error(path, error.into())
}
