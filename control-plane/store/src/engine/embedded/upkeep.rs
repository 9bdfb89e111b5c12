//! What the writer does between two commits: it begins an epoch, or it replaces the file with a new one from memory.
//!
//! Memory has all that the file has. So one [rewrite](super::rewrite) repairs damage, changes the key and gives back space. Writes wait
//! for it, and reads go on.

use std::{
    fs::File,
    os::fd::AsRawFd as _,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::Bytes;
use redb::{ReadableDatabase as _, ReadableTable as _, StorageBackend as _};

use super::{
    batch::ChangeSet,
    layout::{self, STATE},
    log::Namesakes,
    open::{self, OpenedFile, io_error, sync_dir, write_meta},
    rewrite,
    writer::{LoadedIndex, Reply, ServedFile, Writer},
};
use crate::{
    OpenError, Revision, Timeline,
    encryption::{ACTIVE_KEY, EncryptionKey},
    engine::{Blob, EngineError},
    repair::Repair,
    timeline::TIMELINE,
};

/// The file is rewritten when its rows have fallen to this part of their peak, and by at least this many bytes.
const SHRINK_FACTOR: u64 = 3;
const MIN_SHRINK_BYTES: u64 = 8 << 20;
/// A file can be this many times the size of its rows, because redb rounds large rows up and doubles the file.
const MAX_OVERHEAD: u64 = 4;

pub(super) enum Upkeep {
    BeginEpoch {
        after: Revision,
        timeline: Timeline,
    },
    /// Rewrites the file with the key of this ID.
    ChangeKey(Bytes),
    /// Rewrites the file if it is damaged or much too large.
    RewriteIfDue,
}

/// The error that starts a recovery, with the changes that may have reached the disk.
type Failure = (EngineError, Option<ChangeSet>);

impl Writer {
    /// Carries out the tasks that follow a commit. Damage is repaired first, whether a task or the commit has found it.
    pub(super) fn run_upkeep(
        &mut self,
        tasks: Vec<(Upkeep, Reply<bool, EngineError>)>,
        committed: Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut health = committed;
        if self.file.is_damaged() {
            health = self
                .repair()
                .map_err(|error| (EngineError::failed(error), None));
            *self.shared.failure.write() = health.as_ref().err().map(|(error, _)| error.clone());
        }
        for (task, reply) in tasks {
            if let Err((error, _)) = &health {
                let _ = reply.send(Err(error.clone()));
                continue;
            }
            // A rewrite that fails before its rename, as on a full disk, leaves the old file in use.
            let is_rewrite = !matches!(task, Upkeep::BeginEpoch { .. });
            let outcome = self.run_task(task);
            if let Err(error) = &outcome
                && (!is_rewrite || self.database.is_none())
            {
                *self.shared.failure.write() = Some(error.clone());
                health = Err((error.clone(), None));
            }
            let _ = reply.send(outcome);
        }
        health
    }

    fn run_task(&mut self, task: Upkeep) -> Result<bool, EngineError> {
        let key = match task {
            Upkeep::BeginEpoch { after, timeline } => {
                return self.guarded(|writer| writer.begin_epoch(after, timeline));
            }
            Upkeep::ChangeKey(id) => self
                .file_config
                .keyring
                .find(&id)
                .map_err(EngineError::failed)?,
            Upkeep::RewriteIfDue if self.is_too_large()? => Arc::clone(&self.key),
            Upkeep::RewriteIfDue => return Ok(false),
        };
        self.rewrite(key).map_err(EngineError::failed)?;
        Ok(true)
    }

    fn is_too_large(&mut self) -> Result<bool, EngineError> {
        self.guarded(Self::read_index)?;
        let bytes = self.index.as_ref().map_or(0, |index| index.bytes);
        Ok(self.peak_bytes > (bytes * SHRINK_FACTOR).max(bytes + MIN_SHRINK_BYTES))
    }

    fn begin_epoch(
        &mut self,
        after: Revision,
        mut timeline: Timeline,
    ) -> Result<bool, redb::Error> {
        let database = self.database.as_ref().ok_or(redb::Error::DatabaseClosed)?;
        let mut current = Timeline::default();
        if let Some(stored) = database.begin_read()?.open_table(STATE)?.get(TIMELINE)? {
            let json = layout::open_state(&self.key, TIMELINE, stored.value())?;
            current = Timeline::decode(&json).unwrap_or_default();
        }
        if current.start() != after || timeline.start() <= self.revision {
            return Ok(false);
        }
        timeline.close_previous(self.revision);
        let json = timeline.encode();
        let transaction = database.begin_write()?;
        let sealed = layout::seal_state(&self.key, TIMELINE, &json);
        transaction
            .open_table(STATE)?
            .insert(TIMELINE, sealed.as_slice())?;
        write_meta(
            &transaction,
            timeline.start(),
            Revision(self.floor),
            &self.key.id,
        )?;
        self.epoch_in_doubt = Some(timeline.start());
        transaction.commit()?;
        self.revision = timeline.start();
        self.publish_state(TIMELINE, json);
        if let Some(sink) = &*self.shared.sink.read() {
            sink.progress(self.revision);
        }
        Ok(true)
    }

    pub(super) fn repair(&mut self) -> Result<(), OpenError> {
        let path = self.file_config.path.clone();
        let damaged = File::open(&path);
        if let Err(error) = self.rewrite(Arc::clone(&self.key)) {
            let message = format!("it is damaged, and the repair from memory has failed: {error}");
            return Err(io_error(&path, std::io::Error::other(message)));
        }
        // The replaced file is read anew, because redb's cache had its pages from before the damage.
        let objects = damaged.map_or_default(|file| {
            let replaced = format!("/dev/fd/{}", file.as_raw_fd());
            open::damaged_objects(replaced.as_ref(), &self.file_config.keyring)
        });
        self.repairs.record(Repair::of(objects));
        Ok(())
    }

    /// Replaces the file with one that has what memory has.
    fn rewrite(&mut self, key: Arc<EncryptionKey>) -> Result<(), OpenError> {
        let path = self.file_config.path.clone();
        let sink = self.shared.sink.read().clone();
        let not_loaded = || io_error(&path, std::io::Error::other("the store is not loaded"));
        let sink = sink.ok_or_else(not_loaded)?;
        let new = rewrite::write_successor(sink.snapshot(), &key, &path)?;
        std::fs::rename(&new, &path).map_err(|error| io_error(&path, error))?;
        self.close_file();
        self.key = key;
        let id = self.key.id.to_string();
        sink.set_blob(Blob::State(ACTIVE_KEY.into()), Some(id.into()));
        sync_dir(path.parent().unwrap_or(&path))?;
        let config = &self.file_config;
        self.adopt(open::open_file(
            &path,
            config.cache_bytes,
            &config.keyring,
            &config.io_stats,
        )?);
        self.peak_bytes = 0;
        Ok(())
    }

    /// Goes on with a file that has just been opened.
    pub(super) fn adopt(&mut self, opened: OpenedFile) {
        let database = Arc::new(opened.database);
        *self.shared.served.write() = Some(ServedFile {
            database: Arc::downgrade(&database),
            file: opened.file.clone(),
            key: Arc::clone(&self.key),
        });
        self.peak_bytes = opened.file.len().unwrap_or(0) / MAX_OVERHEAD;
        self.database = Some(database);
        self.file = opened.file;
        self.revision = opened.meta.revision;
        self.floor = opened.meta.floor.0;
    }

    pub(super) fn close_file(&mut self) {
        *self.shared.served.write() = None;
        let database = self.database.take();
        // redb reads the file while it closes it, and can panic on a damaged page.
        let _ = catch_unwind(AssertUnwindSafe(|| drop(database)));
        // The positions of a failed commit are used again, perhaps for deltas, which must not become bases.
        self.index = None;
        self.namesakes = Namesakes::default();
        *self.shared.loaded_index.lock() = LoadedIndex::Unwanted;
    }
}
