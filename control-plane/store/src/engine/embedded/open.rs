//! Creation, validation and locking of the store file.

use std::{
    fs::{File, OpenOptions},
    io,
    path::Path,
    sync::Arc,
};

use redb::{Database, DatabaseError, ReadableDatabase, TableError};

use super::{
    file::{CheckedFile, IoStats},
    layout::{FIRST_SEALED_FORMAT, MAGIC, META},
    offline,
    read::{self, Meta},
    rewrite::{self, NewFile},
};
use crate::{
    FORMAT, Keyring, OpenError, Revision, StoreOptions, encryption::EncryptionKey,
    engine::FIRST_REVISION, repair::Repair,
};

/// The name of the file in the data directory.
pub(crate) const FILE_NAME: &str = "store.redb";

/// The name of the store file while a restore is in progress.
pub(crate) const RESTORING_NAME: &str = "store.redb.restoring";

/// A store file that passed validation.
pub(super) struct OpenedFile {
    pub database: Database,
    pub meta: Meta,
    pub file: CheckedFile,
}

impl OpenedFile {
    /// Returns the key that the file needs. One of an earlier format may need none.
    pub(super) fn key(
        &self,
        path: &Path,
        keyring: &Keyring,
    ) -> Result<Option<Arc<EncryptionKey>>, OpenError> {
        let key = needed_key(path, &self.database, keyring)?;
        if key.is_none() && self.meta.format >= FIRST_SEALED_FORMAT {
            return Err(damaged_error(path, "it names no encryption key"));
        }
        Ok(key)
    }
}

fn needed_key(
    path: &Path,
    database: &impl ReadableDatabase,
    keyring: &Keyring,
) -> Result<Option<Arc<EncryptionKey>>, OpenError> {
    let read_id = || read::key_id(&database.begin_read()?);
    let Some(id) = read_id().map_err(|error| read_error(path, error))? else {
        return Ok(None);
    };
    let key = keyring.find(&id).map_err(|source| OpenError::MissingKey {
        path: path.to_owned(),
        source,
    })?;
    Ok(Some(key))
}

/// Opens the store file of a data directory, which it creates or converts if necessary. Returns it with its key.
pub(super) fn open(
    dir: &Path,
    options: &StoreOptions,
    keyring: &Keyring,
    io_stats: &Arc<IoStats>,
) -> Result<(OpenedFile, Arc<EncryptionKey>), OpenError> {
    let no_key = || {
        io_error(
            dir,
            io::Error::other("there is no key to encrypt the store with"),
        )
    };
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
        create_store(dir, &path, &keyring.preferred().ok_or_else(no_key)?)?;
    }
    check_key_read_only(&path, keyring)?;
    let mut opened = open_file(&path, options.engine_cache_bytes, keyring, io_stats)?;
    if opened.meta.format != FORMAT {
        let key = keyring.preferred_key().ok_or_else(no_key)?;
        offline::convert(dir, &opened, keyring, &key)?;
        opened = open_file(&path, options.engine_cache_bytes, keyring, io_stats)?;
    }
    // A kill during a rewrite leaves this file.
    let _ = std::fs::remove_file(rewrite::successor_path(&path));
    for kept in offline::kept_files(dir) {
        tracing::warn!(
            "{} is the store from before its conversion, with the Secrets that it had then: remove it when you will not go back to the earlier version",
            kept.display()
        );
    }
    let key = opened.key(&path, keyring)?.ok_or_else(no_key)?;
    Ok((opened, key))
}

/// Opens an existing store file. It verifies the checksum of every page, so that damage is detected at startup and not later as a
/// missing object.
pub(super) fn open_file(
    path: &Path,
    cache_bytes: usize,
    keyring: &Keyring,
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
    if crate::backup::is_backup(path) {
        return Err(foreign_error(
            path,
            "it is a backup, from which `restore` makes one",
        ));
    }
    validate_read_only(path)?;
    let file = CheckedFile::new(file, Arc::clone(io_stats));
    let database = database(path, file.clone(), cache_bytes).map_err(|error| match error {
        OpenError::Damaged { .. } => name_damage(path, keyring).unwrap_or(error),
        _ => error,
    })?;
    let meta = validate_meta(path, &database)?;
    Ok(OpenedFile {
        database,
        meta,
        file,
    })
}

/// Looks at a file without writing to it. Returns `None` if it is missing, damaged or needs crash repair.
fn peek<T>(path: &Path, look: impl FnOnce(&redb::ReadOnlyDatabase) -> Option<T>) -> Option<T> {
    let open_and_look = || {
        look(
            &Database::builder()
                .set_cache_size(0)
                .open_read_only(path)
                .ok()?,
        )
    };
    // redb can panic on a damaged file, which the real open reports.
    let looked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(open_and_look));
    looked.ok().flatten()
}

/// Names the damaged objects of a closed file, of which redb's own check says nothing.
pub(super) fn damaged_objects(path: &Path, keyring: &Keyring) -> Vec<String> {
    let objects = peek(path, |database| {
        let key = needed_key(path, database, keyring).ok()??;
        let is_sealed = validate_meta(path, database).ok()?.format >= FIRST_SEALED_FORMAT;
        is_sealed.then(|| read::damaged_objects(database, &key))
    });
    objects.unwrap_or_default()
}

fn name_damage(path: &Path, keyring: &Keyring) -> Option<OpenError> {
    let objects = damaged_objects(path, keyring);
    if objects.is_empty() {
        return None;
    }
    let reason = format!(
        "the stored value of {} has been changed",
        Repair::of(objects)
    );
    Some(damaged_error(path, reason))
}

/// Fails for a missing key before anything writes to the file.
pub(super) fn check_key_read_only(path: &Path, keyring: &Keyring) -> Result<(), OpenError> {
    match peek(path, |database| needed_key(path, database, keyring).err()) {
        Some(error @ OpenError::MissingKey { .. }) => Err(error),
        _ => Ok(()),
    }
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

fn database(path: &Path, file: CheckedFile, cache_bytes: usize) -> Result<Database, OpenError> {
    let mut builder = Database::builder();
    builder
        .set_cache_size(cache_bytes)
        .set_check_integrity_on_open(true);
    builder
        .create_with_backend(file)
        .map_err(|error| database_error(path, error))
}

/// Creates an empty store under a temporary name and links it into place, so that a crash leaves a complete file or none.
fn create_store(dir: &Path, path: &Path, key_id: &str) -> Result<(), OpenError> {
    std::fs::create_dir_all(dir).map_err(|source| io_error(dir, source))?;
    let new = dir.join(format!("{FILE_NAME}.new-{}", std::process::id()));
    NewFile::create(&new)?.finish(FIRST_REVISION, FIRST_REVISION, key_id)?;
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

/// Creates an empty database, truncating any existing file.
pub(super) fn create_database(path: &Path, cache_bytes: usize) -> Result<Database, OpenError> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(true);
    #[cfg(unix)]
    {
        use std::os::unix::fs::OpenOptionsExt as _;
        options.mode(0o600);
    }
    let file = options
        .open(path)
        .map_err(|source| io_error(path, source))?;
    database(path, CheckedFile::new(file, Arc::default()), cache_bytes)
}

pub(super) fn write_meta(
    transaction: &redb::WriteTransaction,
    revision: Revision,
    floor: Revision,
    key_id: &str,
) -> Result<(), redb::Error> {
    let mut meta = transaction.open_table(META)?;
    meta.insert("magic", MAGIC)?;
    meta.insert("format", FORMAT.to_le_bytes().as_slice())?;
    meta.insert("key", key_id.as_bytes())?;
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
        redb::Error::Corrupted(reason) => damaged_error(path, reason),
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
