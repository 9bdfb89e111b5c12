//! The embedded engine: one redb file, one writer thread and group commit. A transaction is acknowledged only after fsync,
//! so it survives kill -9 and power loss.
//!
//! A commit appends its objects to one table, so it rewrites only the end of that tree. `layout` defines the file format, `log` appends
//! and sweeps, and `index` finds an object's row. `read` reads a snapshot, `load` does so at start-up, and `copy` writes backups and
//! converts older formats.
//!
//! `file` counts I/O, and `open` creates, validates and locks the file. `writer` is the thread that commits one `batch` at a time, and
//! `delay` decides how long a batch accumulates. `recovery` reopens the file after a disk error.

mod batch;
mod copy;
mod delay;
mod file;
mod index;
mod layout;
mod load;
mod log;
mod open;
mod read;
mod recovery;
mod writer;

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, Thread},
};

use bytes::Bytes;
pub(crate) use copy::copy_file;
use futures::{
    StreamExt as _,
    future::{BoxFuture, FutureExt as _, ready},
    stream::{self, BoxStream},
};
use redb::{Database, ReadableDatabase as _};
use tokio::sync::{mpsc, oneshot};

pub(crate) use self::open::{
    FILE_NAME, RESTORING_NAME, damaged_error, io_error, peek_state, sync_dir,
};
use self::{
    file::IoStats,
    log::Namesakes,
    recovery::FileConfig,
    writer::{Reply, Request, Shared, Writer},
};
use super::{
    Blob, Counters, Engine, EngineError, History, Page, RangeQuery, Sink, TransactError,
    leadership::Fence,
};
use crate::{Object, OpenError, Revision, StoreOptions, Write};

/// The storage engine that keeps the store in a local redb file.
pub struct EmbeddedEngine {
    requests: mpsc::Sender<Request>,
    writer: Thread,
    shared: Arc<Shared>,
    io_stats: Arc<IoStats>,
    closed: AtomicBool,
    options: StoreOptions,
}

impl EmbeddedEngine {
    /// Opens or creates `dir/store.redb`. A file of an older format is converted, and kept beside the new one.
    pub async fn open(dir: &Path, options: &StoreOptions) -> Result<Self, OpenError> {
        let dir = dir.to_owned();
        let options = options.clone();
        let path = dir.join(FILE_NAME);
        // redb can panic on a damaged file. The panic is reported as damage.
        let opened = tokio::task::spawn_blocking(move || Self::open_blocking(&dir, options)).await;
        opened.unwrap_or_else(|panic| {
            Err(damaged_error(&path, format!("it cannot be read ({panic})")))
        })
    }

    fn open_blocking(dir: &Path, options: StoreOptions) -> Result<Self, OpenError> {
        let io_stats = Arc::new(IoStats::default());
        let opened = open::open(dir, &options, &io_stats)?;
        let shared = Arc::new(Shared::default());
        let database = Arc::new(opened.database);
        *shared.database.write() = Arc::downgrade(&database);
        // Transactions have their own limit and other requests are few, so twice that limit is enough.
        let (sender, requests) =
            mpsc::channel(options.max_pending_writes.saturating_mul(2).max(16));
        let writer = Writer {
            database: Some(database),
            index: None,
            namesakes: Namesakes::default(),
            file_config: FileConfig {
                path: dir.join(FILE_NAME),
                cache_bytes: options.engine_cache_bytes,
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
            options,
        })
    }

    fn database(&self) -> Result<Arc<Database>, EngineError> {
        let database = self.shared.database.read().upgrade();
        database.ok_or_else(|| self.failure().unwrap_or(EngineError::Closed))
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

    /// Runs a database read on tokio's blocking thread pool.
    async fn read_blocking<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Database, &StoreOptions) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, EngineError> {
        let database = self.database()?;
        let options = self.options.clone();
        tokio::task::spawn_blocking(move || read(&database, &options))
            .await
            .unwrap_or_else(|panic| Err(EngineError::failed(panic)))
    }
}

impl Engine for EmbeddedEngine {
    /// Only the latest revision is stored, so a write between two pages fails with `Compacted`.
    fn range(&self, query: RangeQuery) -> BoxFuture<'_, Result<Page, EngineError>> {
        self.read_blocking(move |database, options| {
            let snapshot = database.begin_read().map_err(EngineError::failed)?;
            let page = read::range(&snapshot, options, &query).map_err(EngineError::failed)?;
            match query.at {
                Some(at) if at != page.revision => Err(EngineError::Compacted(at)),
                _ => Ok(page),
            }
        })
        .boxed()
    }

    fn load(&self) -> BoxStream<'_, Result<Page, EngineError>> {
        match self.database() {
            Ok(database) => {
                load::pages(database, Arc::clone(&self.shared), self.options.clone()).boxed()
            }
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    fn history(&self) -> BoxFuture<'_, Result<History, EngineError>> {
        self.read_blocking(|database, options| {
            let snapshot = database.begin_read().map_err(EngineError::failed)?;
            read::history(&snapshot, options).map_err(EngineError::failed)
        })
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
            Blob::State(name) => {
                let name = name.to_string();
                self.send_if_healthy(|reply| Request::SetState { name, value, reply })
                    .boxed()
            }
            // An embedded store has no other replicas to broadcast to.
            Blob::Notice(_) => std::future::ready(Ok(())).boxed(),
        }
    }

    fn backup(&self, to: PathBuf) -> BoxFuture<'_, Result<Revision, EngineError>> {
        self.read_blocking(move |database, _| copy::backup(database, &to))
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
