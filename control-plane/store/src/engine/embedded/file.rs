//! The file backend for redb. It counts I/O, and notices a page that has changed on the disk.
//!
//! redb verifies its checksums only when it opens a file. Later it would copy a damaged page, and give the copy a good checksum.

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

use parking_lot::Mutex;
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

const PAGE_BYTES: usize = 4096;
/// The checksum of a page that this process has neither written nor read whole.
const UNKNOWN: u32 = 0;

fn checksum(page: &[u8]) -> u32 {
    crc32fast::hash(page).max(UNKNOWN + 1)
}

fn page_at(offset: u64) -> usize {
    usize::try_from(offset / PAGE_BYTES as u64).unwrap_or(usize::MAX)
}

/// A redb storage backend that counts fsyncs and written bytes, and checks each page that it reads. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct CheckedFile {
    file: Arc<FileBackend>,
    io_stats: Arc<IoStats>,
    /// The checksum of each page. It is locked during I/O, so that a scrub never sees half of a write.
    checksums: Arc<Mutex<Vec<u32>>>,
    is_damaged: Arc<AtomicBool>,
}

impl CheckedFile {
    pub(super) fn new(file: File, io_stats: Arc<IoStats>) -> Self {
        Self {
            file: Arc::new(FileBackend::new(file)),
            io_stats,
            checksums: Arc::default(),
            is_damaged: Arc::default(),
        }
    }

    /// Returns whether a page has differed from what was written. The read itself succeeds, so that its rows can be named.
    pub(super) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Acquire)
    }

    pub(super) fn mark_damaged(&self) {
        self.is_damaged.store(true, Ordering::Release);
    }

    /// Checks about `bytes` of the known pages from the page `first` on. Returns the page at which to go on.
    pub(super) fn scrub(&self, first: usize, bytes: u64) -> usize {
        const PAGES_PER_READ: usize = 64;
        let mut buffer = vec![0; PAGES_PER_READ * PAGE_BYTES];
        let mut page = first;
        while page - first < page_at(bytes) {
            let checksums = self.checksums.lock();
            let Some(rest @ [_, ..]) = checksums.get(page..) else {
                return 0;
            };
            let known = rest
                .iter()
                .take(PAGES_PER_READ)
                .take_while(|sum| **sum != UNKNOWN);
            let pages = &mut buffer[..known.clone().count() * PAGE_BYTES];
            let is_whole = self.file.read((page * PAGE_BYTES) as u64, pages).is_ok()
                && pages.chunks(PAGE_BYTES).map(checksum).eq(known.copied());
            if !pages.is_empty() && !is_whole {
                self.mark_damaged();
            }
            page += (pages.len() / PAGE_BYTES).max(1);
        }
        page
    }
}

/// Returns the checksums of the pages that a range of bytes touches, and whether the range consists of whole pages.
fn checksums_of(checksums: &mut Vec<u32>, offset: u64, length: usize) -> (&mut [u32], bool) {
    let end = page_at(offset + length as u64 + PAGE_BYTES as u64 - 1);
    if checksums.len() < end {
        checksums.resize(end, UNKNOWN);
    }
    let is_whole = offset.is_multiple_of(PAGE_BYTES as u64) && length.is_multiple_of(PAGE_BYTES);
    (&mut checksums[page_at(offset)..end], is_whole)
}

impl StorageBackend for CheckedFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut checksums = self.checksums.lock();
        self.file.read(offset, out)?;
        let (expected, true) = checksums_of(&mut checksums, offset, out.len()) else {
            return Ok(());
        };
        for (expected, page) in expected.iter_mut().zip(out.chunks(PAGE_BYTES)) {
            // redb's check of the opened file is the first read of each page that is in use.
            if *expected == UNKNOWN {
                *expected = checksum(page);
            } else if *expected != checksum(page) {
                self.mark_damaged();
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut checksums = self.checksums.lock();
        checksums.truncate(page_at(len));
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
        let mut checksums = self.checksums.lock();
        let (written, is_whole) = checksums_of(&mut checksums, offset, data.len());
        written.fill(UNKNOWN);
        self.file.write(offset, data)?;
        if is_whole {
            for (written, page) in written.iter_mut().zip(data.chunks(PAGE_BYTES)) {
                *written = checksum(page);
            }
        }
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        self.checksums.lock().clear();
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
