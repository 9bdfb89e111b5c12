//! The embedded engine: one redb file, one writer thread and group commit. A transaction is acknowledged only after fsync,
//! so it survives kill -9 and power loss.
//!
//! A commit appends its objects to one table, so it rewrites only the end of that tree. `layout` defines the file format, `log` appends
//! and sweeps, and `index` finds an object's row. `read` reads a snapshot, and `load` does so at start-up. `rewrite` writes a
//! new file from memory, `offline` works on a file that is not served, and `earlier` reads the older formats.
//!
//! `file` counts and checks I/O, and `open` creates, validates and locks the file. `writer` is the thread that commits one `batch` at a time,
//! and `delay` decides how long a batch accumulates. `recovery` reopens the file after a disk error, and `upkeep` replaces it.

mod batch;
mod delay;
mod earlier;
mod file;
mod index;
mod layout;
mod load;
mod log;
mod offline;
mod open;
mod read;
mod recovery;
pub(crate) mod rewrite;
mod upkeep;
mod writer;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::{self, Thread},
};

use bytes::Bytes;
use futures::{
    StreamExt as _, TryFutureExt as _,
    future::{BoxFuture, FutureExt as _, ready},
    stream::{self, BoxStream},
};
use redb::{Database, ReadableDatabase as _};
use tokio::sync::{mpsc, oneshot};

use self::{
    file::IoStats,
    log::Namesakes,
    recovery::FileConfig,
    upkeep::Upkeep,
    writer::{Reply, Request, Shared, Writer},
};
pub(crate) use self::{
    offline::{check_key, mark_restored, read_file},
    open::{FILE_NAME, RESTORING_NAME, damaged_error, io_error, sync_dir},
};
use super::{
    Blob, Counters, Engine, EngineError, History, Page, Sink, TransactError, leadership::Fence,
};
use crate::{
    Keyring, Object, OpenError, Revision, StoreOptions, Timeline, Write,
    encryption::{ACTIVE_KEY, EncryptionKey},
    repair::Repairs,
    store::Protection,
};

/// The storage engine that keeps the store in a local redb file.
pub(crate) struct EmbeddedEngine {
    requests: mpsc::Sender<Request>,
    writer: Thread,
    shared: Arc<Shared>,
    io_stats: Arc<IoStats>,
    closed: AtomicBool,
    /// The page at which the next scrub starts.
    scrubbed: AtomicUsize,
    options: StoreOptions,
}

impl EmbeddedEngine {
    /// Opens or creates `dir/store.redb`. A file of an older format is converted, and kept beside the new one.
    pub(crate) async fn open(
        dir: &Path,
        options: &StoreOptions,
        protection: &Protection,
    ) -> Result<Self, OpenError> {
        let dir = dir.to_owned();
        let options = options.clone();
        let keyring = protection.keyring.clone();
        let repairs = protection.repairs.clone();
        let path = dir.join(FILE_NAME);
        // redb can panic on a damaged file. The panic is reported as damage.
        let open = move || Self::open_blocking(&dir, options, keyring, repairs);
        let opened = tokio::task::spawn_blocking(open).await;
        opened.unwrap_or_else(|panic| {
            Err(damaged_error(&path, format!("it cannot be read ({panic})")))
        })
    }

    fn open_blocking(
        dir: &Path,
        options: StoreOptions,
        keyring: Keyring,
        repairs: Repairs,
    ) -> Result<Self, OpenError> {
        let io_stats = Arc::new(IoStats::default());
        let (opened, key) = open::open(dir, &options, &keyring, &io_stats)?;
        let shared = Arc::new(Shared::default());
        // Transactions have their own limit and other requests are few, so twice that limit is enough.
        let (sender, requests) =
            mpsc::channel(options.max_pending_writes.saturating_mul(2).max(16));
        let mut writer = Writer {
            database: None,
            file: opened.file.clone(),
            key,
            repairs,
            peak_bytes: 0,
            epoch_in_doubt: None,
            index: None,
            namesakes: Namesakes::default(),
            file_config: FileConfig {
                path: dir.join(FILE_NAME),
                cache_bytes: options.engine_cache_bytes,
                keyring,
                io_stats: Arc::clone(&io_stats),
            },
            recovery_attempts: 0,
            shared: Arc::clone(&shared),
            requests,
            revision: opened.meta.revision,
            floor: opened.meta.floor.0,
            max_batch_writes: options.max_batch_writes,
            max_batch_bytes: options.max_batch_bytes,
            checkpoint_chunk: options.checkpoint_chunk.max(1),
        };
        writer.adopt(opened);
        let thread = thread::Builder::new()
            .name("store-writer".into())
            .spawn(move || writer.run())
            .map_err(|source| OpenError::Io {
                path: dir.join(FILE_NAME),
                source,
            })?;
        Ok(Self {
            requests: sender,
            writer: thread.thread().clone(),
            shared,
            io_stats,
            closed: AtomicBool::new(false),
            scrubbed: AtomicUsize::new(0),
            options,
        })
    }

    fn database(&self) -> Result<(Arc<Database>, Arc<EncryptionKey>), EngineError> {
        let served = self.shared.served.read();
        let open = served
            .as_ref()
            .and_then(|served| Some((served.database.upgrade()?, Arc::clone(&served.key))));
        open.ok_or_else(|| self.failure().unwrap_or(EngineError::Closed))
    }

    async fn upkeep(&self, task: Upkeep) -> Result<bool, EngineError> {
        self.send_if_healthy(|reply| Request::Upkeep { task, reply })
            .await
    }

    async fn send_request<T, E: From<EngineError>>(
        &self,
        request: impl FnOnce(Reply<T, E>) -> Request,
    ) -> Result<T, E> {
        let (reply, response) = oneshot::channel();
        self.requests
            .try_send(request(reply))
            .map_err(|error| self.send_error(&error))?;
        response
            .await
            .unwrap_or_else(|_| Err(self.writer_exit_error().into()))
    }

    fn send_error(&self, error: &mpsc::error::TrySendError<Request>) -> EngineError {
        match error {
            mpsc::error::TrySendError::Full(_) => EngineError::Busy,
            mpsc::error::TrySendError::Closed(_) => self.writer_exit_error(),
        }
    }

    /// Sends a request to the writer, but fails fast if the store currently rejects writes.
    async fn send_if_healthy<T>(
        &self,
        request: impl FnOnce(Reply<T, EngineError>) -> Request,
    ) -> Result<T, EngineError> {
        match self.failure() {
            Some(failure) => Err(failure),
            None => self.send_request(request).await,
        }
    }

    /// Returns the reason why the writer thread has exited.
    fn writer_exit_error(&self) -> EngineError {
        if self.closed.load(Ordering::Acquire) {
            return EngineError::Closed;
        }
        let failure = self.shared.failure.read().clone();
        failure.unwrap_or_else(|| {
            EngineError::failed("the store's writer thread stopped; see the control plane log")
        })
    }
}

impl Engine for EmbeddedEngine {
    fn load(&self) -> BoxStream<'_, Result<Page, EngineError>> {
        match self.database() {
            Ok((database, key)) => load::pages(
                database,
                key,
                Arc::clone(&self.shared),
                self.options.clone(),
            )
            .boxed(),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    fn history(&self) -> BoxFuture<'_, Result<History, EngineError>> {
        async move {
            let (database, key) = self.database()?;
            let options = self.options.clone();
            let read = move || read::history(&database.begin_read()?, &key, &options);
            let history = tokio::task::spawn_blocking(read).await;
            history
                .map_err(EngineError::failed)?
                .map_err(EngineError::failed)
        }
        .boxed()
    }

    fn follow(
        &self,
        sink: Arc<dyn Sink>,
        _after: Revision,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        *self.shared.sink.write() = Some(sink);
        ready(Ok(())).boxed()
    }

    fn transact(
        &self,
        writes: Vec<Write>,
        _fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<Vec<Arc<Object>>, TransactError>> {
        async move {
            if let Some(failure) = self.failure() {
                return Err(failure.into());
            }
            let bytes = writes.iter().map(Write::bytes).sum::<usize>();
            let pending = self.shared.pending.fetch_add(1, Ordering::Relaxed);
            let pending_bytes = self
                .shared
                .pending_bytes
                .fetch_add(bytes as u64, Ordering::Relaxed);
            let has_capacity = pending < self.options.max_pending_writes as u64
                && (pending_bytes == 0
                    || pending_bytes + bytes as u64 <= self.options.max_pending_bytes as u64);
            let (reply, response) = oneshot::channel();
            let request = Request::Transact {
                writes,
                bytes,
                reply,
            };
            let rejection = if has_capacity {
                self.requests
                    .try_send(request)
                    .err()
                    .map(|e| self.send_error(&e))
            } else {
                Some(EngineError::Busy)
            };
            if let Some(error) = rejection {
                self.shared.pending.fetch_sub(1, Ordering::Relaxed);
                self.shared
                    .pending_bytes
                    .fetch_sub(bytes as u64, Ordering::Relaxed);
                return Err(error.into());
            }
            response
                .await
                .unwrap_or_else(|_| Err(self.writer_exit_error().into()))
        }
        .boxed()
    }

    fn checkpoint(&self, objects: Vec<Arc<Object>>) -> BoxFuture<'_, Result<(), EngineError>> {
        self.send_if_healthy(|reply| Request::Checkpoint { objects, reply })
            .boxed()
    }

    fn compact(&self, floor: Revision) {
        self.shared.floor.fetch_max(floor.0, Ordering::Relaxed);
    }

    fn set_blob(
        &self,
        name: Blob,
        value: Bytes,
        _fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        match name {
            Blob::State(name) if &*name == ACTIVE_KEY => {
                self.upkeep(Upkeep::ChangeKey(value)).map_ok(drop).boxed()
            }
            Blob::State(name) => {
                let name = name.to_string();
                self.send_if_healthy(|reply| Request::SetState { name, value, reply })
                    .boxed()
            }
            // An embedded store has no other replicas to broadcast to.
            Blob::Notice(_) => {
                if let Some(sink) = &*self.shared.sink.read() {
                    sink.set_blob(name, Some(value));
                }
                ready(Ok(())).boxed()
            }
        }
    }

    fn begin_epoch(
        &self,
        after: Revision,
        timeline: Timeline,
    ) -> BoxFuture<'_, Result<bool, EngineError>> {
        self.upkeep(Upkeep::BeginEpoch { after, timeline }).boxed()
    }

    fn scrub(&self, bytes: u64) -> BoxFuture<'_, Result<(), EngineError>> {
        async move {
            let file = self
                .shared
                .served
                .read()
                .as_ref()
                .map(|served| served.file.clone());
            if let Some(file) = file {
                let first = if bytes == u64::MAX {
                    0
                } else {
                    self.scrubbed.load(Ordering::Relaxed)
                };
                let next = tokio::task::spawn_blocking(move || file.scrub(first, bytes)).await;
                self.scrubbed
                    .store(next.map_err(EngineError::failed)?, Ordering::Relaxed);
            }
            self.upkeep(Upkeep::RewriteIfDue).await.map(drop)
        }
        .boxed()
    }

    fn close(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        async move {
            if self.closed.swap(true, Ordering::AcqRel) {
                return Ok(());
            }
            let (reply, response) = oneshot::channel();
            if self.requests.send(Request::Close { reply }).await.is_ok() {
                // The writer may be parked in its recovery backoff.
                self.writer.unpark();
                let _ = response.await;
            }
            Ok(())
        }
        .boxed()
    }

    fn failure(&self) -> Option<EngineError> {
        let failure = self.shared.failure.read().clone();
        failure.or_else(|| self.requests.is_closed().then(|| self.writer_exit_error()))
    }

    fn ended(&self) -> BoxFuture<'_, EngineError> {
        async move {
            self.requests.closed().await;
            self.writer_exit_error()
        }
        .boxed()
    }

    fn counters(&self) -> Counters {
        let shared = &self.shared;
        Counters {
            transactions: shared.transactions.load(Ordering::Relaxed),
            commits: shared.commits.load(Ordering::Relaxed),
            fsyncs: self.io_stats.fsyncs.load(Ordering::Relaxed),
            written_bytes: self.io_stats.written_bytes.load(Ordering::Relaxed),
            checkpointed: shared.checkpointed.load(Ordering::Relaxed),
            pending: shared.pending.load(Ordering::Relaxed),
            // An embedded store has one process, so no write is ever fenced.
            late: 0,
        }
    }
}
