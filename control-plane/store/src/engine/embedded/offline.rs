//! Works on a store file that is not being served: reads all of it, converts it, or prepares it as a restore.

use std::{
    fs,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::Arc,
};

use redb::{ReadableDatabase as _, ReadableTable as _};

use super::{
    earlier,
    layout::{DELETIONS, FIRST_SEALED_FORMAT, META},
    open::{self, FILE_NAME, OpenedFile, damaged_error, io_error, read_error, sync_dir},
    read, rewrite,
};
use crate::{
    FORMAT, Keyring, OpenError, RestoreSummary, Revision, Snapshot, StoreOptions, cache::Cache,
    encryption::EncryptionKey, engine::Sink as _, restore::REVISION_GAP,
};

const CACHE_BYTES: usize = 4 << 20;
/// In the table `meta` of an earlier format: the file is a copy of a backup, so its conversion need not keep it.
const IS_RESTORED: &str = "restored";

/// Opens a file for `work`. redb can panic on a damaged one.
fn with_file<T>(
    path: &Path,
    keyring: &Keyring,
    work: impl FnOnce(&OpenedFile) -> Result<T, OpenError>,
) -> Result<T, OpenError> {
    let open_and_work = || {
        work(&open::open_file(
            path,
            CACHE_BYTES,
            keyring,
            &Arc::default(),
        )?)
    };
    catch_unwind(AssertUnwindSafe(open_and_work))
        .unwrap_or_else(|_| Err(damaged_error(path, "it cannot be read")))
}

pub(crate) fn check_key(path: &Path, keyring: &Keyring) -> Result<(), OpenError> {
    open::check_key_read_only(path, keyring)?;
    with_file(path, keyring, |file| file.key(path, keyring).map(drop))
}

pub(crate) fn read_file(path: &Path, keyring: &Keyring) -> Result<Snapshot, OpenError> {
    with_file(path, keyring, |file| read_snapshot(path, file, keyring))
}

fn read_snapshot(path: &Path, file: &OpenedFile, keyring: &Keyring) -> Result<Snapshot, OpenError> {
    let key = file.key(path, keyring)?;
    let options = StoreOptions::without_attributes();
    let cache = Cache::new(&options);
    let read = || {
        let snapshot = file.database.begin_read()?;
        let (Some(key), FIRST_SEALED_FORMAT..) = (&key, file.meta.format) else {
            return earlier::read(&snapshot, keyring, |objects| cache.load(objects));
        };
        let load = |chunk| -> Result<(), redb::Error> {
            cache.load(read::decode(chunk, &options)?);
            Ok(())
        };
        let (last, _) = read::chunks(&snapshot, Some(key), load)?;
        load(last)?;
        read::history(&snapshot, key, &options)
    };
    let history = read().map_err(|error| read_error(path, error))?;
    cache.finish_load(file.meta.revision, history);
    Ok(cache.snapshot())
}

/// Returns the files that conversions have left in a data directory.
pub(super) fn kept_files(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let all = (1..FORMAT).map(|format| kept_path(dir, format));
    all.filter(|path| path.exists())
}

fn kept_path(dir: &Path, format: u32) -> PathBuf {
    dir.join(format!("{FILE_NAME}.format-{format}"))
}

fn is_restored(file: &OpenedFile) -> Result<bool, redb::Error> {
    let meta = file.database.begin_read()?.open_table(META)?;
    Ok(meta.get(IS_RESTORED)?.is_some())
}

/// Replaces a store file of an older format with one of the current format, and keeps the old one under another name. The last rename
/// is the only step that changes what a start finds, so after a crash the store is either the old one or the new one.
pub(super) fn convert(
    dir: &Path,
    old: &OpenedFile,
    keyring: &Keyring,
    key: &EncryptionKey,
) -> Result<(), OpenError> {
    let path = dir.join(FILE_NAME);
    let format = old.meta.format;
    tracing::info!(path = %path.display(), from = format, to = FORMAT, "converting the store's format");
    let snapshot = read_snapshot(&path, old, keyring)?;
    let new = rewrite::write_successor(snapshot, key, &path).map_err(|error| match error {
        OpenError::Io { source, .. } => {
            let message = format!(
                "failed to convert the store from format {format} to format {FORMAT}: {source}; the store is unchanged; the conversion needs about as much free space as this file has bytes"
            );
            io_error(&path, std::io::Error::other(message))
        }
        other => other.with_path(&path),
    })?;
    if !is_restored(old).map_err(|error| read_error(&path, error))? {
        let kept = kept_path(dir, format);
        // An interrupted conversion may have made the link already.
        let _ = fs::remove_file(&kept);
        fs::hard_link(&path, &kept).map_err(|error| io_error(&kept, error))?;
        sync_dir(dir)?;
    }
    fs::rename(&new, &path).map_err(|error| io_error(&path, error))?;
    sync_dir(dir)
}

/// Verifies the copy of a store file, drops its history and leaves the gap of a restore. The backups of the formats 1 to 4 are such files.
pub(crate) fn mark_restored(path: &Path) -> Result<RestoreSummary, OpenError> {
    let mark = |file: &OpenedFile| -> Result<RestoreSummary, redb::Error> {
        let snapshot = file.database.begin_read()?;
        let summary = RestoreSummary {
            revision: Revision(file.meta.revision.0.saturating_add(REVISION_GAP)),
            objects: earlier::count_objects(&snapshot)?,
            key_id: read::key_id(&snapshot)?.map(|id| String::from_utf8_lossy(&id).into()),
        };
        let transaction = file.database.begin_write()?;
        transaction.open_table(DELETIONS)?.retain(|_, _| false)?;
        let mut meta = transaction.open_table(META)?;
        for name in ["revision", "floor"] {
            meta.insert(name, summary.revision.0.to_le_bytes().as_slice())?;
        }
        meta.insert(IS_RESTORED, &b""[..])?;
        drop(meta);
        transaction.commit()?;
        Ok(summary)
    };
    with_file(path, &Keyring::default(), |file| {
        mark(file).map_err(|error| read_error(path, error))
    })
}
