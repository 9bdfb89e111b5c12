//! The engine on etcd: what several control planes share, and what outlives a machine.
//!
//! A transaction is one of etcd's, conditional on the mod_revision of each key; the writes of one share its revision,
//! and resourceVersions are etcd's revisions. It is acknowledged when the watch that feeds the cache has brought it,
//! so whoever wrote reads it. Volatile objects stay as they were last written durably: a renewal is in the memory of the
//! process that took it, and no heartbeat costs a write.
//!
//! `layout` says what is in etcd, `blobs` writes what is no object, `wire` and `client` speak to it, `load` reads pages, `feed` is the watch, `presence` is
//! what hangs on this process: what it tells the others, and whether it leads them, `recency` whether the cache is behind,
//! `writers` who waits for the watch, `compaction` when etcd forgets.

mod blobs;
mod client;
mod compaction;
mod layout;
mod lease;
mod load;
mod proto;
mod read_barrier;
mod txn;
mod watch;
mod writers;

use std::{
    fmt,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, ready};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::timeout};
use tokio_util::task::AbortOnDropHandle;

pub use self::compaction::Retention;
use self::{
    client::{Client, refusal},
    compaction::Compactor,
    layout::Layout,
    lease::Presence,
    proto::{Answer, TxnRequest, TxnResponse},
    read_barrier::Recency,
    txn::{compare, culprit, head, operation},
    watch::{Feed, Seen},
};
use super::{
    Blob, Counters, Engine, EngineError, History, Page, RangeQuery, Sink, TransactError,
    leadership::{Fence, Leadership},
};
use crate::{Object, Revision, StoreOptions, Write};

/// Transactions that etcd has of this process at a time: enough to share its fsyncs. More would only wait there, before the renewal
/// of the lease and before what tells the leader of heartbeats.
const IN_FLIGHT: usize = 64;

/// How etcd is reached, and what of it is ours.
#[derive(Clone)]
pub struct EtcdOptions {
    /// `http://host:port` or `https://host:port`, of some members at least; at least one.
    pub endpoints: Vec<String>,
    /// Every key starts with it, between slashes: several control planes' stores may be in one etcd.
    pub prefix: String,
    /// Certificates, PEM, that members' certificates are checked against. `None`: the system's.
    pub ca: Option<Vec<u8>>,
    /// Our certificate and its key, PEM.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
    pub login: Option<Login>,
    /// For one call, connecting included. Default 5 s.
    pub deadline: Duration,
    /// Older changes are compacted away; compaction is for the whole etcd, others' prefixes included. `None`: somebody else sees
    /// to it.
    pub compaction: Option<Retention>,
}

/// Without keys and passwords.
impl fmt::Debug for EtcdOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdOptions")
            .field("endpoints", &self.endpoints)
            .field("prefix", &self.prefix)
            .finish_non_exhaustive()
    }
}

/// A user of etcd.
#[derive(Clone)]
pub struct Login {
    pub user: String,
    pub password: String,
}

impl EtcdOptions {
    /// The defaults, in clear text and without a user.
    pub fn new(endpoints: Vec<String>, prefix: &str) -> Self {
        Self {
            endpoints,
            prefix: prefix.to_owned(),
            ca: None,
            identity: None,
            login: None,
            deadline: Duration::from_secs(5),
            compaction: Some(Retention::default()),
        }
    }
}

/// See the [module](self).
pub struct EtcdEngine {
    client: Arc<Client>,
    layout: Layout,
    presence: Presence,
    recency: Recency,
    options: StoreOptions,
    deadline: Duration,
    seen: Arc<Seen>,
    feed: Mutex<Option<AbortOnDropHandle<()>>>,
    closed: AtomicBool,
    transactions: AtomicU64,
    late: AtomicU64,
    in_flight: Semaphore,
}

impl EtcdEngine {
    /// Checks the options, and whether what is under the prefix is ours. What is empty gets its format.
    pub async fn open(etcd: &EtcdOptions, options: &StoreOptions) -> Result<Self, EngineError> {
        let engine = Self::new(etcd, options)?;
        engine.check_format().await?;
        // Recency may have to delete it, when there is no room to write it.
        let mark = engine.put_first(engine.layout.mark(), Bytes::new());
        if let Err(error) = mark.await {
            tracing::warn!(%error, "etcd takes no writes");
        }
        Ok(engine)
    }

    fn new(etcd: &EtcdOptions, options: &StoreOptions) -> Result<Self, EngineError> {
        let client = Arc::new(Client::new(etcd)?);
        let layout = Layout::new(&etcd.prefix);
        let compactor = etcd
            .compaction
            .map(|retention| Compactor::new(Arc::clone(&client), retention));
        Ok(Self {
            presence: Presence::new(Arc::clone(&client), layout.clone()),
            recency: Recency::default(),
            client,
            layout,
            options: options.clone(),
            deadline: etcd.deadline,
            seen: Arc::new(Seen::new(compactor)),
            feed: Mutex::default(),
            closed: AtomicBool::new(false),
            transactions: AtomicU64::new(0),
            late: AtomicU64::new(0),
            in_flight: Semaphore::new(IN_FLIGHT),
        })
    }

    fn check_open(&self) -> Result<(), EngineError> {
        if self.closed.load(Ordering::Acquire) {
            return Err(EngineError::Closed);
        }
        Ok(())
    }

    /// Waits until the cache has seen a revision.
    async fn wait_for(&self, revision: Revision) -> Result<(), EngineError> {
        if self.shows(revision, self.deadline).await {
            return Ok(());
        }
        Err(EngineError::failed(
            "the write was made, and is not seen yet: the watch on etcd is behind",
        ))
    }

    /// What one is told that led.
    fn comes_late(&self, fence: &Fence) -> EngineError {
        self.late.fetch_add(1, Ordering::Relaxed);
        fence.lost.cancel();
        EngineError::failed("another control plane leads now")
    }

    async fn transact(
        &self,
        writes: Vec<Write>,
        fence: Option<Fence>,
    ) -> Result<Vec<Arc<Object>>, TransactError> {
        self.check_open()?;
        if let Some(write) = writes.iter().find(|write| !write.may_be_made()) {
            return Err(TransactError::Conflict(write.key.clone()));
        }
        let writer = self.seen.writers.join(self.options.max_pending_writes);
        let writer = writer.ok_or(EngineError::Busy)?;
        let Ok(_turn) = timeout(self.deadline, self.in_flight.acquire()).await else {
            return Err(self.failure().unwrap_or(EngineError::Busy).into());
        };
        let conditions: Vec<_> = writes
            .iter()
            .map(|write| (write.key.clone(), write.precondition))
            .collect();
        let keys: Vec<_> = writes
            .iter()
            .map(|write| self.layout.key(&write.key))
            .collect();
        let question = TxnRequest {
            compare: conditions
                .iter()
                .zip(&keys)
                .map(|((_, precondition), key)| compare(key.clone(), *precondition))
                .chain(fence.as_ref().map(lease::holds))
                .collect(),
            success: writes
                .into_iter()
                .zip(&keys)
                .map(|(write, key)| operation(key.clone(), write.change))
                .collect(),
            failure: keys
                .into_iter()
                .chain(fence.as_ref().map(|fence| fence.key.clone()))
                .map(head)
                .collect(),
        };
        let call = self.client.call(proto::TXN, question);
        let answer: TxnResponse = call.await.map_err(|status| refusal(&status))?;
        if !answer.succeeded {
            let found = answer
                .responses
                .iter()
                .map(|response| match &response.answer {
                    Some(Answer::Range(range)) => range.kvs.first(),
                    None => None,
                });
            if let Some(fence) = fence {
                let term = found.clone().next_back().flatten();
                if term.map(|kv| proto::revision(kv.create_revision)) != Some(fence.term) {
                    return Err(self.comes_late(&fence).into());
                }
            }
            let heads = found.map(|kv| Some(proto::revision(kv?.mod_revision)));
            let (key, head) = culprit(&conditions, heads);
            // What stands in the way is told from the cache.
            if let Some(head) = head {
                self.wait_for(head).await?;
            }
            return Err(TransactError::Conflict(key));
        }
        self.transactions.fetch_add(1, Ordering::Relaxed);
        let revision = proto::at(answer.header.as_ref());
        self.wait_for(revision).await?;
        writer.made(revision).ok_or_else(|| {
            EngineError::failed("the write was made, and was overtaken by too many others").into()
        })
    }
}

impl Engine for EtcdEngine {
    fn range(&self, query: RangeQuery) -> BoxFuture<'_, Result<Page, EngineError>> {
        load::page(&self.client, &self.layout, &self.options, query).boxed()
    }

    /// etcd tells no deletions without a watch through all changes: watches resume from the revision that the store
    /// was opened at, and later ones.
    fn history(&self) -> BoxFuture<'_, Result<History, EngineError>> {
        async move {
            Ok(History {
                floor: Revision(u64::MAX),
                deletions: Vec::new(),
                blobs: load::blobs(&self.client, &self.layout).await?,
            })
        }
        .boxed()
    }

    fn follow(
        &self,
        sink: Arc<dyn Sink>,
        after: Revision,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        self.seen.applied.send_replace(after);
        let feed = Feed {
            client: Arc::clone(&self.client),
            layout: self.layout.clone(),
            options: self.options.clone(),
            sink,
            seen: Arc::clone(&self.seen),
            at: after,
        };
        *self.feed.lock() = Some(AbortOnDropHandle::new(tokio::spawn(feed.run())));
        ready(Ok(())).boxed()
    }

    fn transact(
        &self,
        writes: Vec<Write>,
        fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<Vec<Arc<Object>>, TransactError>> {
        self.transact(writes, fence).boxed()
    }

    /// Volatile objects stay in memory.
    fn checkpoint(&self, _objects: Vec<Arc<Object>>) -> BoxFuture<'_, Result<(), EngineError>> {
        ready(self.check_open()).boxed()
    }

    /// What the cache remembers is in its memory, so its floor does not matter.
    fn compact(&self, _floor: Revision) {
        let newest = *self.seen.applied.borrow();
        if let Some(compactor) = &mut *self.seen.compactor.lock() {
            compactor.tick(newest);
        }
    }

    fn set_blob(
        &self,
        name: Blob,
        value: Bytes,
        fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        self.keep(name, value, fence).boxed()
    }

    fn settle(&self, name: Arc<str>, value: Bytes) -> BoxFuture<'_, Result<Bytes, EngineError>> {
        self.keep_first(name, value).boxed()
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn campaign<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Leadership> {
        self.presence.campaign(name).boxed()
    }

    fn backup(&self, _to: PathBuf) -> BoxFuture<'_, Result<Revision, EngineError>> {
        ready(Err(EngineError::failed(
            "a store on etcd is backed up with etcd's own means: etcdctl snapshot save",
        )))
        .boxed()
    }

    fn close(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        self.closed.store(true, Ordering::Release);
        drop(self.feed.lock().take());
        drop(self.seen.compactor.lock().take());
        async {
            self.presence.leave().await;
            Ok(())
        }
        .boxed()
    }

    fn failure(&self) -> Option<EngineError> {
        let interruption = self.seen.interruption.read();
        interruption.as_ref().map(EngineError::failed)
    }

    fn counters(&self) -> Counters {
        let transactions = self.transactions.load(Ordering::Relaxed);
        Counters {
            transactions,
            commits: transactions,
            pending: self.seen.writers.count() as u64,
            late: self.late.load(Ordering::Relaxed),
            ..Counters::default()
        }
    }

    fn confirm(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        self.recency.confirm(self).boxed()
    }

    fn silence(&self) -> Duration {
        self.client.silence()
    }
}
