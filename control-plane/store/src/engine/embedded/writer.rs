//! The single writer thread. It commits the queued requests as one batch, updates the cache and then replies. The next batch
//! accumulates during the fsync, so batches grow with load; see also [`CommitDelay`].
//!
//! After a failed commit the writer closes the file and reopens it: see [`recovery`](super::recovery). It replaces a damaged one:
//! see [`upkeep`](super::upkeep).

use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use redb::{Database, ReadableDatabase as _, WriteTransaction};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::{
    batch,
    batch::{Batch, ChangeSet, Transaction},
    delay::CommitDelay,
    file::CheckedFile,
    index::Index,
    layout::{self, DELETIONS, STATE},
    log::{Log, Namesakes},
    open::write_meta,
    read,
    recovery::FileConfig,
    upkeep::Upkeep,
};
use crate::{
    Object, Revision, Write,
    encryption::EncryptionKey,
    engine::{Applied, Blob, EngineError, Sink, TransactError},
    repair::Repairs,
};

pub(super) type Reply<T, E> = oneshot::Sender<Result<T, E>>;

/// A request to the writer thread.
pub(super) enum Request {
    Transact {
        writes: Vec<Write>,
        bytes: usize,
        reply: Reply<Vec<Arc<Object>>, TransactError>,
    },
    SetState {
        name: String,
        value: Bytes,
        reply: Reply<(), EngineError>,
    },
    Checkpoint {
        objects: Vec<Arc<Object>>,
        reply: Reply<(), EngineError>,
    },
    Upkeep {
        task: Upkeep,
        reply: Reply<bool, EngineError>,
    },
    Close {
        reply: Reply<(), EngineError>,
    },
}

/// The index on its way from a load to the writer.
#[derive(Default)]
pub(super) enum LoadedIndex {
    #[default]
    Wanted,
    Ready(Index),
    /// The writer has begun, so the index of a load may be out of date.
    Unwanted,
}

/// The file that the writer has open, for those who read it.
pub(super) struct ServedFile {
    /// A weak reference, so that the file is released when the writer exits or starts recovery.
    pub database: Weak<Database>,
    pub file: CheckedFile,
    pub key: Arc<EncryptionKey>,
}

/// The state shared between the writer thread and the engine handle.
#[derive(Default)]
pub(super) struct Shared {
    pub served: RwLock<Option<ServedFile>>,
    /// The index that loading the objects has made, which saves the writer a pass of its own.
    pub loaded_index: Mutex<LoadedIndex>,
    pub sink: RwLock<Option<Arc<dyn Sink>>>,
    pub failure: RwLock<Option<EngineError>>,
    /// The revision up to which deletions may be discarded.
    pub floor: AtomicU64,
    pub transactions: AtomicU64,
    pub commits: AtomicU64,
    pub checkpointed: AtomicU64,
    pub pending: AtomicU64,
    pub pending_bytes: AtomicU64,
}

pub(super) struct Writer {
    /// `None` during recovery.
    pub database: Option<Arc<Database>>,
    pub file: CheckedFile,
    pub key: Arc<EncryptionKey>,
    pub repairs: Repairs,
    /// The most bytes that the rows of this file have had.
    pub peak_bytes: u64,
    /// `None` before the first write, and after a failed one.
    pub index: Option<Index>,
    pub namesakes: Namesakes,
    pub file_config: FileConfig,
    /// The number of attempts to reopen the file since the last successful commit.
    pub recovery_attempts: u32,
    pub shared: Arc<Shared>,
    pub requests: mpsc::Receiver<Request>,
    pub revision: Revision,
    /// The start of the last epoch that was to begin. The file has it even after a failure, if only the fsync failed.
    pub epoch_in_doubt: Option<Revision>,
    /// The deletion floor that is stored on disk.
    pub floor: u64,
    pub max_batch_writes: usize,
    pub max_batch_bytes: usize,
    pub checkpoint_chunk: usize,
}

/// The error of a failed commit.
struct CommitFailure {
    cause: EngineError,
    /// The changes that may have reached the disk despite the failure.
    in_doubt: Option<ChangeSet>,
}

/// A checkpoint in progress: volatile objects that are flushed one chunk per commit.
struct Checkpoint {
    objects: std::vec::IntoIter<Arc<Object>>,
    reply: Reply<(), EngineError>,
}

impl Writer {
    /// Runs until the engine is dropped or closed, or until recovery fails permanently.
    pub(super) fn run(mut self) {
        let mut checkpoints = VecDeque::new();
        let mut closing = None;
        let mut delay = CommitDelay::default();
        while closing.is_none() || !checkpoints.is_empty() {
            let mut batch = Batch::default();
            // Do not block on the channel while a checkpoint has chunks left.
            let mut next = if checkpoints.is_empty() {
                self.requests.blocking_recv()
            } else {
                self.requests.try_recv().ok()
            };
            if next.is_none() && checkpoints.is_empty() {
                break;
            }
            while let Some(request) = next.take() {
                self.accept(request, &mut batch, &mut checkpoints, &mut closing);
                if closing.is_none() && self.has_capacity(&batch) {
                    next = self.requests.try_recv().ok();
                }
            }
            let (started, transactions) = (Instant::now(), batch.transactions.len());
            let upkeep = std::mem::take(&mut batch.upkeep);
            let committed = self.process_batch(batch, &mut checkpoints);
            let Err((error, in_doubt)) = self.run_upkeep(upkeep, committed) else {
                #[expect(
                    clippy::disallowed_methods,
                    reason = "the commit delay is intended, and this is a dedicated thread"
                )]
                std::thread::sleep(delay.next_delay(
                    started.elapsed(),
                    transactions,
                    self.requests.len(),
                ));
                continue;
            };
            for checkpoint in checkpoints.drain(..) {
                let _ = checkpoint.reply.send(Err(error.clone()));
            }
            if closing.is_some() || !self.recover(&error, in_doubt.as_ref(), &mut closing) {
                break;
            }
        }
        self.requests.close();
        let end = self.failure().unwrap_or(EngineError::Closed);
        while let Ok(request) = self.requests.try_recv() {
            self.reject(request, &end);
        }
        *self.shared.sink.write() = None;
        // Release the file before replying to the close request.
        self.close_file();
        if let Some(reply) = closing {
            let _ = reply.send(Ok(()));
        }
    }

    fn has_capacity(&self, batch: &Batch) -> bool {
        batch.transactions.len() + batch.states.len() < self.max_batch_writes
            && batch.bytes < self.max_batch_bytes
    }

    fn accept(
        &self,
        request: Request,
        batch: &mut Batch,
        checkpoints: &mut VecDeque<Checkpoint>,
        closing: &mut Option<Reply<(), EngineError>>,
    ) {
        match request {
            Request::Transact {
                writes,
                bytes,
                reply,
            } => {
                self.release_pending(bytes);
                batch.bytes += bytes;
                batch.transactions.push(Transaction {
                    writes,
                    reply,
                    outcome: Ok(0),
                });
            }
            Request::SetState { name, value, reply } => {
                batch.bytes += value.len();
                batch.states.push((name, value, reply));
            }
            Request::Checkpoint { objects, reply } => checkpoints.push_back(Checkpoint {
                objects: objects.into_iter(),
                reply,
            }),
            Request::Upkeep { task, reply } => batch.upkeep.push((task, reply)),
            Request::Close { reply } => *closing = Some(reply),
        }
    }

    fn release_pending(&self, bytes: usize) {
        self.shared.pending.fetch_sub(1, Ordering::Relaxed);
        self.shared
            .pending_bytes
            .fetch_sub(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn reject(&self, request: Request, error: &EngineError) {
        match request {
            Request::Transact { bytes, reply, .. } => {
                self.release_pending(bytes);
                let _ = reply.send(Err(error.clone().into()));
            }
            Request::Upkeep { reply, .. } => {
                let _ = reply.send(Err(error.clone()));
            }
            Request::SetState { reply, .. }
            | Request::Checkpoint { reply, .. }
            | Request::Close { reply } => {
                let _ = reply.send(Err(error.clone()));
            }
        }
    }

    /// Commits a batch with one checkpoint chunk and replies. An error includes the changes that may have reached the disk.
    fn process_batch(
        &mut self,
        mut batch: Batch,
        checkpoints: &mut VecDeque<Checkpoint>,
    ) -> Result<(), (EngineError, Option<ChangeSet>)> {
        let chunk: Vec<_> = checkpoints.front_mut().map_or_default(|checkpoint| {
            checkpoint
                .objects
                .by_ref()
                .take(self.checkpoint_chunk)
                .collect()
        });
        match self.commit(&mut batch, &chunk) {
            Ok(changes) => {
                self.shared
                    .transactions
                    .fetch_add(batch.committed_count(), Ordering::Relaxed);
                let objects = match &*self.shared.sink.read() {
                    Some(sink) if !changes.is_empty() => sink.apply(changes),
                    _ => Vec::new(),
                };
                for (name, value, _) in &batch.states {
                    self.publish_state(name, value.clone());
                }
                batch.send_replies(objects);
                if let Some(checkpoint) =
                    checkpoints.pop_front_if(|checkpoint| checkpoint.objects.len() == 0)
                {
                    let _ = checkpoint.reply.send(Ok(()));
                }
                Ok(())
            }
            Err(CommitFailure {
                cause: error,
                in_doubt,
            }) => {
                tracing::error!(%error, "failed to commit to the store; rejecting writes until it is reopened");
                *self.shared.failure.write() = Some(error.clone());
                batch.fail(&error);
                Err((error, in_doubt))
            }
        }
    }

    pub(super) fn publish_state(&self, name: &str, value: Bytes) {
        if let Some(sink) = &*self.shared.sink.read() {
            sink.set_blob(Blob::State(name.into()), Some(value));
        }
    }

    /// Runs an operation of redb, which can panic on a damaged page, and notes if the file has turned out to be damaged.
    pub(super) fn guarded<T>(
        &mut self,
        operation: impl FnOnce(&mut Self) -> Result<T, redb::Error>,
    ) -> Result<T, EngineError> {
        let outcome = catch_unwind(AssertUnwindSafe(|| operation(self)));
        match outcome
            .unwrap_or_else(|_| Err(redb::Error::Corrupted("a page cannot be read".into())))
        {
            Err(redb::Error::Corrupted(reason)) => {
                self.file.mark_damaged();
                Err(EngineError::failed(format!(
                    "{reason}; the store file is being repaired from memory"
                )))
            }
            other => other.map_err(EngineError::failed),
        }
    }

    fn failure(&self) -> Option<EngineError> {
        self.shared.failure.read().clone()
    }

    /// Writes a batch to disk. The commit is skipped if nothing changes.
    fn commit(
        &mut self,
        batch: &mut Batch,
        chunk: &[Arc<Object>],
    ) -> Result<Vec<Applied>, CommitFailure> {
        let prepared = self
            .guarded(|writer| writer.prepare(batch, chunk))
            .map_err(|cause| CommitFailure {
                cause,
                in_doubt: None,
            })?;
        let Some((transaction, change_set)) = prepared else {
            return Ok(Vec::new());
        };
        if let Err(cause) = self.guarded(|_| Ok(transaction.commit()?)) {
            return Err(CommitFailure {
                cause,
                in_doubt: Some(change_set),
            });
        }
        self.recovery_attempts = 0;
        self.shared.commits.fetch_add(1, Ordering::Relaxed);
        self.shared
            .checkpointed
            .fetch_add(change_set.checkpointed, Ordering::Relaxed);
        self.revision = change_set.revision;
        self.floor = change_set.floor;
        Ok(change_set.changes)
    }

    pub(super) fn read_index(&mut self) -> Result<(), redb::Error> {
        if self.index.is_some() {
            return Ok(());
        }
        let database = self.database.as_ref().ok_or(redb::Error::DatabaseClosed)?;
        let loaded =
            std::mem::replace(&mut *self.shared.loaded_index.lock(), LoadedIndex::Unwanted);
        self.index = Some(match loaded {
            LoadedIndex::Ready(index) => index,
            _ => read::index(&database.begin_read()?, &self.key)?,
        });
        Ok(())
    }

    /// Builds the redb transaction without committing it. Returns `None` if nothing changes.
    fn prepare(
        &mut self,
        batch: &mut Batch,
        chunk: &[Arc<Object>],
    ) -> Result<Option<(WriteTransaction, ChangeSet)>, redb::Error> {
        if batch.transactions.is_empty() && batch.states.is_empty() && chunk.is_empty() {
            return Ok(None);
        }
        self.read_index()?;
        let (Some(database), Some(index)) = (&self.database, &mut self.index) else {
            return Err(redb::Error::DatabaseClosed);
        };
        self.peak_bytes = self.peak_bytes.max(index.bytes);
        let transaction = database.begin_write()?;
        let mut log = Log::open(&transaction, &self.key, index, &mut self.namesakes)?;
        let mut deletions = transaction.open_table(DELETIONS)?;
        let mut change_set = ChangeSet {
            changes: Vec::new(),
            revision: self.revision,
            floor: self.floor,
            checkpointed: 0,
        };
        for transaction in &mut batch.transactions {
            let writes = std::mem::take(&mut transaction.writes);
            transaction.outcome = batch::apply(&mut log, &mut deletions, writes, &mut change_set)?;
        }
        for object in chunk {
            change_set.checkpointed += u64::from(batch::checkpoint(&mut log, object)?);
        }
        if change_set.changes.is_empty() && batch.states.is_empty() && change_set.checkpointed == 0
        {
            drop((log, deletions));
            transaction.abort()?;
            return Ok(None);
        }
        let floor = self.shared.floor.load(Ordering::Relaxed);
        if floor > change_set.floor && !change_set.changes.is_empty() {
            deletions.retain_in(..=floor, |_, _| false)?;
            change_set.floor = floor;
        }
        // After a sweep or a checkpoint the last row may not have the store's revision.
        if log.needs_sweep() || change_set.checkpointed > 0 || change_set.floor != self.floor {
            log.sweep()?;
            write_meta(
                &transaction,
                change_set.revision,
                Revision(change_set.floor),
                &self.key.id,
            )?;
        }
        drop((log, deletions));
        for (name, value, _) in &batch.states {
            transaction.open_table(STATE)?.insert(
                name.as_str(),
                layout::seal_state(&self.key, name, value).as_slice(),
            )?;
        }
        Ok(Some((transaction, change_set)))
    }
}
