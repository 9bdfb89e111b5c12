//! The one writer: a thread that makes whatever waits durable with one commit, then tells the cache, then whoever
//! waited. While it is on disk the next batch gathers, so batches grow with the load; see also [`Delay`].
//!
//! A commit that fails ends the use of the open file, but not the writer: see [`mend`](super::mend).

use std::{
    collections::VecDeque,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::RwLock;
use redb::{Database, WriteTransaction};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::{
    batch,
    batch::{Batch, Made, Transaction},
    delay::Delay,
    layout,
    layout::{DELETIONS, META, OBJECTS, STATE},
    recovery::Home,
};
use crate::{
    Object, Revision, Write,
    engine::{Applied, EngineError, Sink, TransactError},
};

pub(super) type Reply<T, E> = oneshot::Sender<Result<T, E>>;

/// What the writer is asked for.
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
    Close {
        reply: Reply<(), EngineError>,
    },
}

/// What the writer and the handle share.
#[derive(Default)]
pub(super) struct Shared {
    /// The writer holds it; when that ends, or mends it, the file is let go of.
    pub database: RwLock<Weak<Database>>,
    pub sink: RwLock<Option<Arc<dyn Sink>>>,
    pub failure: RwLock<Option<EngineError>>,
    /// Deletions up to this revision may be forgotten.
    pub floor: AtomicU64,
    pub transactions: AtomicU64,
    pub commits: AtomicU64,
    pub checkpointed: AtomicU64,
    pub pending: AtomicU64,
    pub pending_bytes: AtomicU64,
}

pub(super) struct Writer {
    /// Not there while the file has to be opened again.
    pub database: Option<Arc<Database>>,
    pub home: Home,
    /// The attempts to reopen the file since the last successful write.
    pub recovery_attempts: u32,
    pub shared: Arc<Shared>,
    pub requests: mpsc::Receiver<Request>,
    pub revision: Revision,
    /// The floor that is on disk.
    pub floor: u64,
    pub max_batch_writes: usize,
    pub max_batch_bytes: usize,
    pub checkpoint_chunk: usize,
}

/// A commit that failed.
struct Failed {
    cause: EngineError,
    /// What it may have changed nevertheless.
    doubtful: Option<Made>,
}

/// Volatile objects that wait to be put on disk a chunk at a time.
struct Checkpoint {
    objects: std::vec::IntoIter<Arc<Object>>,
    reply: Reply<(), EngineError>,
}

impl Writer {
    /// Runs until the handle is gone or asks to close, or until the file cannot be trusted any more.
    pub fn run(mut self) {
        let mut checkpoints = VecDeque::new();
        let mut closing = None;
        let mut delay = Delay::default();
        while closing.is_none() || !checkpoints.is_empty() {
            let mut batch = Batch::default();
            // With a checkpoint under way there is always something to do.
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
                if closing.is_none() && self.has_room(&batch) {
                    next = self.requests.try_recv().ok();
                }
            }
            let (begun, transactions) = (Instant::now(), batch.transactions.len());
            let Err((error, doubtful)) = self.make(batch, &mut checkpoints) else {
                #[expect(
                    clippy::disallowed_methods,
                    reason = "the pause is what is wanted, on a thread of its own"
                )]
                std::thread::sleep(delay.after(begun.elapsed(), transactions, self.requests.len()));
                continue;
            };
            for checkpoint in checkpoints.drain(..) {
                let _ = checkpoint.reply.send(Err(error.clone()));
            }
            if closing.is_some() || !self.mend(&error, doubtful, &mut closing) {
                break;
            }
        }
        self.requests.close();
        let end = self.failed().unwrap_or(EngineError::Closed);
        while let Ok(request) = self.requests.try_recv() {
            self.refuse(request, &end);
        }
        *self.shared.sink.write() = None;
        // The file is let go of before whoever closes is told.
        drop(self.database);
        if let Some(reply) = closing {
            let _ = reply.send(Ok(()));
        }
    }

    fn has_room(&self, batch: &Batch) -> bool {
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
                self.taken(bytes);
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
            Request::Close { reply } => *closing = Some(reply),
        }
    }

    fn taken(&self, bytes: usize) {
        self.shared.pending.fetch_sub(1, Ordering::Relaxed);
        self.shared
            .pending_bytes
            .fetch_sub(bytes as u64, Ordering::Relaxed);
    }

    pub fn refuse(&self, request: Request, why: &EngineError) {
        match request {
            Request::Transact { bytes, reply, .. } => {
                self.taken(bytes);
                let _ = reply.send(Err(why.clone().into()));
            }
            Request::SetState { reply, .. }
            | Request::Checkpoint { reply, .. }
            | Request::Close { reply } => {
                let _ = reply.send(Err(why.clone()));
            }
        }
    }

    /// One commit, and the answers to all who share it. Of one that fails, what it may have changed nevertheless.
    fn make(
        &mut self,
        mut batch: Batch,
        checkpoints: &mut VecDeque<Checkpoint>,
    ) -> Result<(), (EngineError, Option<Made>)> {
        let chunk: Vec<_> = checkpoints
            .front_mut()
            .map(|checkpoint| {
                checkpoint
                    .objects
                    .by_ref()
                    .take(self.checkpoint_chunk)
                    .collect()
            })
            .unwrap_or_default();
        match self.commit(&mut batch, &chunk) {
            Ok(changes) => {
                self.shared
                    .transactions
                    .fetch_add(batch.made(), Ordering::Relaxed);
                let objects = match &*self.shared.sink.read() {
                    Some(sink) if !changes.is_empty() => sink.apply(changes),
                    _ => Vec::new(),
                };
                batch.answer(objects);
                if let Some(checkpoint) =
                    checkpoints.pop_front_if(|checkpoint| checkpoint.objects.len() == 0)
                {
                    let _ = checkpoint.reply.send(Ok(()));
                }
                Ok(())
            }
            Err(Failed {
                cause: error,
                doubtful,
            }) => {
                tracing::error!(%error, "a commit failed; no write is taken until the store is open again");
                *self.shared.failure.write() = Some(error.clone());
                batch.fail(&error);
                Err((error, doubtful))
            }
        }
    }

    fn failed(&self) -> Option<EngineError> {
        self.shared.failure.read().clone()
    }

    /// Puts a batch on disk. Nothing is committed when nothing changes.
    fn commit(&mut self, batch: &mut Batch, chunk: &[Arc<Object>]) -> Result<Vec<Applied>, Failed> {
        let prepared = self.prepare(batch, chunk).map_err(|cause| Failed {
            cause: EngineError::failed(cause),
            doubtful: None,
        })?;
        let Some((transaction, made)) = prepared else {
            return Ok(Vec::new());
        };
        if let Err(error) = transaction.commit() {
            return Err(Failed {
                cause: EngineError::failed(error),
                doubtful: Some(made),
            });
        }
        self.recovery_attempts = 0;
        self.shared.commits.fetch_add(1, Ordering::Relaxed);
        self.shared
            .checkpointed
            .fetch_add(made.checkpointed, Ordering::Relaxed);
        self.revision = made.revision;
        self.floor = made.floor;
        Ok(made.changes)
    }

    /// Everything but the commit itself. `None`: nothing changes.
    fn prepare(
        &self,
        batch: &mut Batch,
        chunk: &[Arc<Object>],
    ) -> Result<Option<(WriteTransaction, Made)>, redb::Error> {
        let database = self.database.as_ref().ok_or(redb::Error::DatabaseClosed)?;
        let transaction = database.begin_write()?;
        let made = {
            let mut objects = transaction.open_table(OBJECTS)?;
            let mut deletions = transaction.open_table(DELETIONS)?;
            let mut made = Made {
                changes: Vec::new(),
                revision: self.revision,
                floor: self.floor,
                checkpointed: 0,
            };
            for transaction in &mut batch.transactions {
                transaction.outcome = batch::apply(
                    &mut objects,
                    &mut deletions,
                    std::mem::take(&mut transaction.writes),
                    &mut made,
                )?;
            }
            for object in chunk {
                let key = layout::encode_key(&object.key);
                // What was written durably since it was renewed is newer.
                if batch::head(&objects, &key)?.is_some_and(|head| head.revision == object.revision)
                {
                    batch::put(&mut objects, &key, object)?;
                    made.checkpointed += 1;
                }
            }
            let floor = self.shared.floor.load(Ordering::Relaxed);
            if floor > made.floor && !made.changes.is_empty() {
                deletions.retain_in(..=floor, |_, _| false)?;
                made.floor = floor;
            }
            made
        };
        if made.changes.is_empty() && batch.states.is_empty() && made.checkpointed == 0 {
            transaction.abort()?;
            return Ok(None);
        }
        if made.revision != self.revision {
            let mut meta = transaction.open_table(META)?;
            meta.insert("revision", made.revision.0.to_le_bytes().as_slice())?;
            if made.floor != self.floor {
                meta.insert("floor", made.floor.to_le_bytes().as_slice())?;
            }
        }
        if !batch.states.is_empty() {
            let mut states = transaction.open_table(STATE)?;
            for (name, value, _) in &batch.states {
                states.insert(name.as_str(), &**value)?;
            }
        }
        Ok(Some((transaction, made)))
    }
}
