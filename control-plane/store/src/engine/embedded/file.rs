//! The file backend for redb, instrumented with I/O counters.

use std::{
    fs::{File, OpenOptions},
    io::{self, Read as _, Seek as _, Write as _},
    ops::Bound,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use redb::{BackendError, StorageBackend, backends::FileBackend};

/// The I/O counters and fsync status of the store file.
#[derive(Debug, Default)]
pub(super) struct IoStats {
    pub fsyncs: AtomicU64,
    pub written_bytes: AtomicU64,
    /// Whether an fsync has failed since the file was last rewritten in full.
    pub fsync_failed: AtomicBool,
    #[cfg(test)]
    pub syncs_that_fail: AtomicU64,
}

#[cfg(test)]
impl IoStats {
    /// Injects an fsync error while `syncs_that_fail` is above zero.
    fn inject_sync_failure(&self) -> Result<(), io::Error> {
        let left = &self.syncs_that_fail;
        left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
            left.checked_sub(1)
        })
        .map_or(Ok(()), |_| Err(io::Error::other("injected fsync failure")))
    }
}

/// Rewrites a file with its own content and syncs it. After a failed fsync the kernel marks the dirty pages clean, so only
/// a new write gets them to disk; until then a power loss can undo data that reads return. Fails if the file is locked, because
/// the rewrite could undo the writes of the lock holder.
pub(super) fn rewrite_in_place(path: &Path) -> io::Result<()> {
    let mut file = OpenOptions::new().read(true).write(true).open(path)?;
    // redb's lock is not that of `File::try_lock`. It is held until the file is closed.
    let lock = FileBackend::new(file.try_clone()?);
    if matches!(
        lock.try_lock_range(Bound::Unbounded, Bound::Unbounded),
        Ok(false)
    ) {
        return Err(io::ErrorKind::ResourceBusy.into());
    }
    let mut chunk = vec![0; 1 << 20];
    loop {
        let at = file.stream_position()?;
        let count = file.read(&mut chunk)?;
        if count == 0 {
            return file.sync_all();
        }
        file.seek(io::SeekFrom::Start(at))?;
        file.write_all(&chunk[..count])?;
    }
}

/// A redb storage backend that counts fsyncs and written bytes.
#[derive(Debug)]
pub(super) struct CountedFile {
    file: FileBackend,
    io_stats: Arc<IoStats>,
}

impl CountedFile {
    pub(super) fn new(file: File, io_stats: Arc<IoStats>) -> Self {
        Self {
            file: FileBackend::new(file),
            io_stats,
        }
    }
}

impl StorageBackend for CountedFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.io_stats.fsyncs.fetch_add(1, Ordering::Relaxed);
        let synced = self.file.sync_data();
        #[cfg(test)]
        let synced = synced.and_then(|()| Ok(self.io_stats.inject_sync_failure()?));
        if synced.is_err() {
            self.io_stats.fsync_failed.store(true, Ordering::Relaxed);
        }
        synced
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.io_stats
            .written_bytes
            .fetch_add(data.len() as u64, Ordering::Relaxed);
        self.file.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_redb_has_open_is_not_rewritten() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("store.redb");
        let database = redb::Database::create(&path).unwrap();
        let refusal = rewrite_in_place(&path).unwrap_err();
        assert_eq!(refusal.kind(), io::ErrorKind::ResourceBusy);

        drop(database);
        rewrite_in_place(&path).unwrap();
        redb::Database::open(&path).unwrap();
    }
}
