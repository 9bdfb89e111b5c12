//! The etcd storage engine, which several control plane replicas can share and which survives the loss of a machine.
//!
//! A store transaction is an etcd transaction that is conditional on the mod_revision of each key. Its writes share one revision,
//! and resourceVersions are etcd revisions. A transaction is acknowledged once the watch delivers it to the cache, so writers
//! read their own writes. Volatile writes (renewals) stay in the memory of the receiving replica, and etcd keeps the last
//! durable state, so a heartbeat costs no etcd write.
//!
//! `layout` defines the keys, `proto` and `client` speak gRPC, `load` reads pages and `blobs` writes the non-object keys.
//! `watch` updates the cache, `writers` matches its events to pending transactions, and `read_barrier` waits for it to catch up.
//! `lease` holds the replica's lease and runs leader election, and `compaction` discards old revisions.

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

/// The maximum number of concurrent etcd transactions per process, which is enough for etcd to batch its fsyncs. More would only
/// queue in etcd and delay lease renewals and the heartbeats that are relayed to the leader.
const IN_FLIGHT: usize = 64;

/// The connection settings and key prefix for etcd.
#[derive(Clone)]
pub struct EtcdOptions {
    /// The URLs of one or more etcd members, as `http://host:port` or `https://host:port`.
    pub endpoints: Vec<String>,
    /// The prefix of every key, between slashes. Different prefixes let several control planes use one etcd.
    pub prefix: String,
    /// The PEM CA bundle that verifies the members' certificates. `None` uses the system roots.
    pub ca: Option<Vec<u8>>,
    /// The client certificate and its private key, in PEM.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
    pub login: Option<Login>,
    /// The timeout of one call, including the connection setup. Default 5 s.
    pub deadline: Duration,
    /// The history to keep. Compaction affects the whole etcd, including other prefixes. `None` leaves compaction to
    /// etcd itself or to another client.
    pub compaction: Option<Retention>,
}

/// Omits private keys and passwords.
impl fmt::Debug for EtcdOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdOptions")
            .field("endpoints", &self.endpoints)
            .field("prefix", &self.prefix)
            .finish_non_exhaustive()
    }
}

/// The credentials of an etcd user.
#[derive(Clone)]
pub struct Login {
    pub user: String,
    pub password: String,
}

impl EtcdOptions {
    /// Returns the default options, without CA, client certificate or user.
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

/// The storage engine that keeps the store in etcd.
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
    /// Validates the options and the format version under the prefix. An empty prefix gets the current format version.
    pub async fn open(etcd: &EtcdOptions, options: &StoreOptions) -> Result<Self, EngineError> {
        let engine = Self::new(etcd, options)?;
        engine.check_format().await?;
        // Create the barrier key now: when etcd is over its quota, the read barrier deletes the key instead of writing it.
        let mark = engine.put_first(engine.layout.mark(), Bytes::new());
        if let Err(error) = mark.await {
            tracing::warn!(%error, "failed to create the read barrier key in etcd; other writes may fail too");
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

    /// Waits until the cache has reached `revision`, and fails after the call deadline.
    async fn wait_for(&self, revision: Revision) -> Result<(), EngineError> {
        if self.shows(revision, self.deadline).await {
            return Ok(());
        }
        Err(EngineError::failed(
            "etcd processed the write, but this replica's etcd watch did not catch up in time",
        ))
    }

    /// Counts a fenced write, marks the leadership as lost and returns the error for the former leader.
    fn comes_late(&self, fence: &Fence) -> EngineError {
        self.late.fetch_add(1, Ordering::Relaxed);
        fence.lost.cancel();
        EngineError::failed("write rejected: this replica is no longer the leader")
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
            // The conflict error reports the current object from the cache, so wait until the cache has it.
            if let Some(head) = head {
                self.wait_for(head).await?;
            }
            return Err(TransactError::Conflict(key));
        }
        self.transactions.fetch_add(1, Ordering::Relaxed);
        let revision = proto::at(answer.header.as_ref());
        self.wait_for(revision).await?;
        writer.made(revision).ok_or_else(|| {
            EngineError::failed(
                "the write was committed, but its result was evicted by too many concurrent writes",
            )
            .into()
        })
    }
}

impl Engine for EtcdEngine {
    fn range(&self, query: RangeQuery) -> BoxFuture<'_, Result<Page, EngineError>> {
        load::page(&self.client, &self.layout, &self.options, query).boxed()
    }

    /// Returns no deletions, because etcd reveals them only by replaying every change. Watches can therefore resume only
    /// from the revision at which the store was opened, or a later one.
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

    /// Writes nothing, because volatile objects stay in memory with this engine.
    fn checkpoint(&self, _objects: Vec<Arc<Object>>) -> BoxFuture<'_, Result<(), EngineError>> {
        ready(self.check_open()).boxed()
    }

    /// Runs the age-based compaction. The floor is ignored, because the cache keeps its history in memory.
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
            "this store is in etcd: back it up with `etcdctl snapshot save`",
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
