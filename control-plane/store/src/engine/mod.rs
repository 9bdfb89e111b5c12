//! Storage engines: the backends that persist objects, behind one trait.
//!
//! An engine orders transactions, makes them durable and applies each to the watch cache. It serves no reads while the store is
//! running. Reads come from the [cache](crate::cache), which the engine fills at startup ([`Engine::load`]) and then keeps up to
//! date ([`Engine::follow`]). The trait also fits a remote engine: every operation that can block is async, preconditions compare
//! the modification revision, and the changes of other replicas arrive through the same [`Sink`].

pub mod embedded;
#[cfg(feature = "etcd")]
pub mod etcd;
pub mod leadership;
pub mod memory;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{future::BoxFuture, stream::BoxStream};

use self::leadership::{Fence, Leadership};
use crate::{Key, Object, Revision, Snapshot, Timeline, Write};

/// One page of the stored objects.
#[derive(Debug)]
pub struct Page {
    pub objects: Vec<Arc<Object>>,
    pub revision: Revision,
}

/// The data that an engine stores in addition to the live objects.
#[derive(Debug, Default)]
pub struct History {
    /// The revision up to which history is discarded. Only the live objects reflect older changes.
    pub floor: Revision,
    /// The deletions after `floor`, oldest first. Each is the object's last state at the revision of its deletion.
    pub deletions: Vec<Arc<Object>>,
    pub blobs: Vec<(Blob, Bytes)>,
}

/// The key of a blob: a small named value that is not an API object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Blob {
    /// Persistent state of a controller.
    State(Arc<str>),
    /// A replica's broadcast to the others that share the store. It is deleted when the replica's lease ends.
    Notice(Arc<str>),
}

/// A committed, durable change.
#[derive(Clone, Debug)]
pub enum Applied {
    Put(Arc<Object>),
    Delete { key: Key, revision: Revision },
}

/// The receiver of an engine's committed changes, in revision order.
pub trait Sink: Send + Sync {
    /// Makes one or more complete transactions visible. Returns the object after each change; for a deletion, that is the last
    /// state at the deletion's revision.
    fn apply(&self, changes: Vec<Applied>) -> Vec<Arc<Object>>;

    /// Advances the revision. No object has changed up to it, apart from the changes already applied.
    fn progress(&self, revision: Revision);

    /// Sets a blob, or removes it if `value` is `None`.
    fn set_blob(&self, name: Blob, value: Option<Bytes>);

    /// Replaces all contents with a snapshot at `revision`. An engine calls this when it cannot replay the individual changes.
    fn replace(&self, objects: Vec<Arc<Object>>, blobs: Vec<(Blob, Bytes)>, revision: Revision);

    /// Returns all that has been applied, from which an engine can write its data anew.
    fn snapshot(&self) -> Snapshot;
}

/// The reason why an engine did not commit a transaction.
#[derive(Debug, thiserror::Error)]
pub enum TransactError {
    /// The precondition on this key failed.
    #[error("precondition failed for {0:?}")]
    Conflict(Key),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// The reason why an engine operation failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EngineError {
    /// The write queue is full.
    #[error("too many pending writes")]
    Busy,
    #[error("the store is closed")]
    Closed,
    /// The request exceeds the engine's size limit. Nothing was written, and a retry fails too.
    #[error("{0}")]
    TooLarge(Arc<str>),
    /// The engine does not retain the requested revision.
    #[error("revision {0} has been compacted")]
    Compacted(Revision),
    /// Any other failure, such as an I/O error or corruption. The operation may or may not have taken effect.
    #[error("{0}")]
    Failed(Arc<str>),
}

impl EngineError {
    #[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
    pub(crate) fn failed(cause: impl ToString) -> Self {
        Self::Failed(cause.to_string().into())
    }
}

/// The counters of an engine since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The number of committed transactions.
    pub transactions: u64,
    /// The number of group commits. Transactions that are queued together share one.
    pub commits: u64,
    /// The number of fsync calls.
    pub fsyncs: u64,
    /// The bytes written to the store file.
    pub written_bytes: u64,
    /// The number of volatile objects flushed to disk.
    pub checkpointed: u64,
    /// The number of transactions that are currently pending.
    pub pending: u64,
    /// The number of fenced writes that were rejected because this process had lost leadership.
    pub late: u64,
}

/// A storage backend that orders transactions, makes them durable and reports them to a [`Sink`].
pub trait Engine: Send + Sync + 'static {
    /// Reads all objects of one revision, in any order and in at least one page.
    fn load(&self) -> BoxStream<'_, Result<Page, EngineError>>;

    /// Reads the retained deletions and the blobs.
    fn history(&self) -> BoxFuture<'_, Result<History, EngineError>>;

    /// Starts sending every transaction after revision `after` to `sink`, before the transaction is acknowledged to its writer.
    /// `after` is the revision of the [`load`](Self::load). Only a shared engine can have changed since then.
    fn follow(
        &self,
        sink: Arc<dyn Sink>,
        after: Revision,
    ) -> BoxFuture<'_, Result<(), EngineError>>;

    /// Commits the writes atomically and returns the objects as [`Sink::apply`] does. No key may appear twice. With a fence,
    /// nothing is written if that leadership has ended.
    fn transact(
        &self,
        writes: Vec<Write>,
        fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<Vec<Arc<Object>>, TransactError>>;

    /// Flushes volatile objects to disk, skipping those whose stored revision has changed.
    fn checkpoint(&self, objects: Vec<Arc<Object>>) -> BoxFuture<'_, Result<(), EngineError>>;

    /// Allows the engine to discard deletions up to `floor`, now or later.
    fn compact(&self, floor: Revision);

    /// Stores a blob. With a fence, the write fails if that leadership has ended. The [`Sink`] has the blob on return.
    fn set_blob(
        &self,
        name: Blob,
        value: Bytes,
        fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<(), EngineError>>;

    /// Stores a state blob that the caller found absent, unless another replica stored it first. Returns the stored value.
    fn settle(&self, name: Arc<str>, value: Bytes) -> BoxFuture<'_, Result<Bytes, EngineError>> {
        Box::pin(async move {
            self.set_blob(Blob::State(name), value.clone(), None)
                .await?;
            Ok(value)
        })
    }

    /// Raises a shared store to [`FORMAT`](crate::FORMAT), which stops the replicas of a lower one. A file is raised when it is opened.
    fn raise_format(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns whether other processes can use this store concurrently.
    fn is_shared(&self) -> bool {
        false
    }

    /// Runs leader election and waits until this process wins. `name` is the identity that other replicas see.
    fn campaign<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Leadership> {
        Box::pin(std::future::ready(Leadership::uncontested()))
    }

    /// Stores a timeline whose last epoch is new, and goes on with that epoch's revisions. Returns `false`, and changes nothing, unless
    /// the current epoch starts at `after`.
    fn begin_epoch(
        &self,
        after: Revision,
        timeline: Timeline,
    ) -> BoxFuture<'_, Result<bool, EngineError>>;

    /// Reads up to this many of the stored bytes to find damage, and goes on from there at the next call. Repairs what it finds, and
    /// gives back the space of large deletions.
    fn scrub(&self, _bytes: u64) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Completes accepted writes and releases files and locks. Later operations fail with [`EngineError::Closed`].
    fn close(&self) -> BoxFuture<'_, Result<(), EngineError>>;

    /// Returns why the engine rejects writes, temporarily or permanently.
    fn failure(&self) -> Option<EngineError>;

    /// Waits until the engine has failed permanently and returns the cause. Only a restart can recover from it.
    fn ended(&self) -> BoxFuture<'_, EngineError> {
        Box::pin(std::future::pending())
    }

    fn counters(&self) -> Counters;

    /// Waits until the [`Sink`] has every write that any replica acknowledged before this call (a read barrier).
    fn confirm(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns how many compactions the shared backend (etcd) has not carried out.
    fn failed_compactions(&self) -> u64 {
        0
    }

    /// Returns the time since the shared backend (etcd) last responded, or zero if the engine is not shared.
    fn silence(&self) -> Duration {
        Duration::ZERO
    }
}

/// The revision of an empty store. The resourceVersions 0 and 1 have special meanings to clients.
pub const FIRST_REVISION: Revision = Revision(100);
