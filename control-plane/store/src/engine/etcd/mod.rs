//! The etcd storage engine, which several control plane replicas can share and which survives the loss of a machine.
//!
//! A store transaction is an etcd transaction that is conditional on the mod_revision of each key. Its writes share one revision,
//! and resourceVersions follow from etcd's revisions. A transaction is acknowledged once the watch delivers it to the cache, so writers
//! read their own writes. Volatile writes (renewals) stay in the memory of the receiving replica, and etcd keeps the last
//! durable state, so a heartbeat costs no etcd write.
//!
//! `layout` defines the keys and `format` their version, `proto` and `client` speak gRPC, `load` reads pages and `blobs` writes the non-object keys.
//! `watch` updates the cache, `writers` matches its events to pending transactions, and `read_barrier` waits for it to catch up.
//! `lease` holds the replica's lease and runs leader election, `compaction` discards old revisions, and `version`
//! knows which etcd can lose a deletion. `open` puts the engine under its encryption.

mod blobs;
mod client;
mod compaction;
mod format;
mod layout;
mod lease;
mod load;
mod open;
mod proto;
mod read_barrier;
mod txn;
mod version;
mod watch;
mod writers;

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{
    StreamExt as _, TryFutureExt as _,
    future::{BoxFuture, FutureExt as _, ready},
    stream::BoxStream,
};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::timeout};
use tokio_util::task::AbortOnDropHandle;

pub use self::compaction::Retention;
use self::{
    client::{Client, engine_error},
    compaction::Compactor,
    layout::Layout,
    lease::LeaseManager,
    proto::{OpResponse, TxnRequest, TxnResponse},
    read_barrier::ReadBarrier,
    txn::{compare, current_revision, find_conflict, operation},
    watch::{EtcdWatcher, WatchState},
};
use super::{
    Blob, Counters, Engine, EngineError, History, Page, Sink, TransactError,
    leadership::{Fence, Leadership},
};
use crate::{Object, Precondition, Revision, StoreOptions, Timeline, Write};

/// The maximum number of concurrent etcd transactions per process, which is enough for etcd to batch its fsyncs. More would only
/// queue in etcd and delay lease renewals and the heartbeats that are relayed to the leader.
const MAX_IN_FLIGHT: usize = 64;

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
    pub login: Option<EtcdCredentials>,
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
pub struct EtcdCredentials {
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
pub(crate) struct EtcdEngine {
    client: Arc<Client>,
    layout: Layout,
    leases: LeaseManager,
    read_barrier: ReadBarrier,
    options: StoreOptions,
    deadline: Duration,
    watch_state: Arc<WatchState>,
    watch_task: Mutex<Option<AbortOnDropHandle<()>>>,
    closed: AtomicBool,
    transactions: AtomicU64,
    fenced_writes: AtomicU64,
    failed_compactions: Arc<AtomicU64>,
    in_flight: Semaphore,
}

/// Gives an open store new certificates for etcd.
pub struct TlsRenewal {
    client: std::sync::Weak<Client>,
    ended: tokio_util::sync::CancellationToken,
}

impl TlsRenewal {
    /// Uses the CA and the identity of `options` from now on. After an error the earlier ones stay in use.
    pub fn renew(&self, options: &EtcdOptions) -> Result<(), EngineError> {
        (self.client.upgrade().ok_or(EngineError::Closed)?).renew_tls(options)
    }

    /// Waits until the store no longer follows etcd.
    pub async fn closed(&self) {
        self.ended.cancelled().await;
    }
}

impl EtcdEngine {
    pub(crate) fn tls_renewal(&self) -> TlsRenewal {
        TlsRenewal {
            client: Arc::downgrade(&self.client),
            ended: self.watch_state.ended.clone(),
        }
    }

    /// Validates the options and the format version under the prefix. An empty prefix gets the current format version.
    pub(crate) async fn open(
        etcd: &EtcdOptions,
        options: &StoreOptions,
    ) -> Result<Self, EngineError> {
        let engine = Self::new(etcd, options)?;
        engine.read_format().await?;
        match etcd.compaction {
            Some(_) => compaction::check_permission(&engine.client).await?,
            None => version::check(&engine.client).await?,
        }
        // Create the barrier key now: when etcd is over its quota, the read barrier deletes the key instead of writing it.
        let mark = engine.put_if_absent(engine.layout.barrier_key(), Bytes::new());
        if let Err(error) = mark.await {
            tracing::warn!(%error, "failed to create the read barrier key in etcd; other writes may fail too");
        }
        Ok(engine)
    }

    fn new(etcd: &EtcdOptions, options: &StoreOptions) -> Result<Self, EngineError> {
        let client = Arc::new(Client::new(etcd)?);
        let layout = Layout::new(&etcd.prefix);
        let failed_compactions = Arc::default();
        let compactor = etcd.compaction.map(|retention| {
            Compactor::new(
                Arc::clone(&client),
                retention,
                Arc::clone(&failed_compactions),
            )
        });
        Ok(Self {
            leases: LeaseManager::new(Arc::clone(&client), layout.clone()),
            read_barrier: ReadBarrier::default(),
            client,
            layout,
            options: options.clone(),
            deadline: etcd.deadline,
            watch_state: Arc::new(WatchState::new(compactor)),
            watch_task: Mutex::default(),
            closed: AtomicBool::new(false),
            transactions: AtomicU64::new(0),
            fenced_writes: AtomicU64::new(0),
            failed_compactions,
            in_flight: Semaphore::new(MAX_IN_FLIGHT),
        })
    }

    fn check_open(&self) -> Result<(), EngineError> {
        if self.closed.load(Ordering::Acquire) {
            return Err(EngineError::Closed);
        }
        if self.watch_state.ended.is_cancelled() {
            return Err(self.failure().unwrap_or(EngineError::Closed));
        }
        Ok(())
    }

    /// Waits until the cache has reached `revision`, and fails after the call deadline.
    async fn wait_for(&self, revision: Revision) -> Result<(), EngineError> {
        if self.reaches_within(revision, self.deadline).await {
            return Ok(());
        }
        Err(EngineError::failed(
            "etcd processed the write, but this replica's etcd watch did not catch up in time",
        ))
    }

    /// Counts a fenced write, marks the leadership as lost and returns the error for the former leader.
    fn reject_fenced_write(&self, fence: &Fence) -> EngineError {
        self.fenced_writes.fetch_add(1, Ordering::Relaxed);
        fence.lost.cancel();
        EngineError::failed("write rejected: this replica is no longer the leader")
    }

    fn translate(&self, precondition: Precondition) -> Precondition {
        match precondition {
            Precondition::Absent => Precondition::Absent,
            Precondition::At(revision) => Precondition::At(self.layout.etcd_revision_of(revision)),
        }
    }

    async fn transact(
        &self,
        writes: Vec<Write>,
        fence: Option<Fence>,
    ) -> Result<Vec<Arc<Object>>, TransactError> {
        self.check_open()?;
        if let Some(write) = writes.iter().find(|write| !write.is_satisfiable()) {
            return Err(TransactError::Conflict(write.key.clone()));
        }
        let writer = self
            .watch_state
            .writers
            .register(self.options.max_pending_writes);
        let writer = writer.ok_or(EngineError::Busy)?;
        let Ok(_turn) = timeout(self.deadline, self.in_flight.acquire()).await else {
            return Err(self.failure().unwrap_or(EngineError::Busy).into());
        };
        let conditions: Vec<_> = writes
            .iter()
            .map(|write| (write.key.clone(), self.translate(write.precondition)))
            .collect();
        let keys: Vec<_> = writes
            .iter()
            .map(|write| self.layout.key(&write.key))
            .collect();
        let request = TxnRequest {
            compare: conditions
                .iter()
                .zip(&keys)
                .map(|((_, precondition), key)| compare(key.clone(), *precondition))
                .chain([format::is_current(&self.layout)])
                .chain(fence.as_ref().map(lease::fence_condition))
                .collect(),
            success: writes
                .into_iter()
                .zip(&keys)
                .map(|(write, key)| operation(key.clone(), write.change))
                .collect(),
            failure: keys
                .into_iter()
                .chain(fence.as_ref().map(|fence| fence.key.clone()))
                .map(current_revision)
                .collect(),
        };
        let call = self.client.call(proto::TXN, request);
        let txn_response: TxnResponse = call.await.map_err(|status| engine_error(&status))?;
        if !txn_response.succeeded {
            let current_kvs =
                txn_response
                    .responses
                    .iter()
                    .map(|response| match &response.response {
                        Some(OpResponse::Range(range)) => range.kvs.first(),
                        None => None,
                    });
            if let Some(fence) = fence {
                let term = current_kvs.clone().next_back().flatten();
                if term.map(|kv| proto::revision(kv.create_revision)) != Some(fence.term) {
                    return Err(self.reject_fenced_write(&fence).into());
                }
            }
            let heads = current_kvs.map(|kv| Some(proto::revision(kv?.mod_revision)));
            let (key, head) = find_conflict(&conditions, heads);
            // The conflict error reports the current object from the cache, so wait until the cache has it.
            if let Some(head) = head {
                self.wait_for(head).await?;
            }
            return Err(TransactError::Conflict(key));
        }
        self.transactions.fetch_add(1, Ordering::Relaxed);
        let revision = proto::header_revision(txn_response.header.as_ref());
        self.wait_for(revision).await?;
        let revision = self.layout.revision_of(revision);
        writer.committed_objects(revision).ok_or_else(|| {
            EngineError::failed(
                "the write was committed, but its result was evicted by too many concurrent writes",
            )
            .into()
        })
    }
}

impl Engine for EtcdEngine {
    fn load(&self) -> BoxStream<'_, Result<Page, EngineError>> {
        let pages = async move {
            let (timeline, at) = load::timeline(&self.client, &self.layout).await?;
            // Once the watch runs, it alone moves the timeline on.
            if self.watch_task.lock().is_none() {
                *self.layout.timeline.write() = timeline;
                self.watch_state.applied.send_replace(at);
            }
            Ok(load::objects(&self.client, &self.layout, &self.options, at))
        };
        pages.try_flatten_stream().boxed()
    }

    /// Returns no deletions, because etcd reveals them only by replaying every change. Watches can therefore resume only
    /// from the revision at which the store was opened, or a later one.
    fn history(&self) -> BoxFuture<'_, Result<History, EngineError>> {
        async move {
            let loaded_at = *self.watch_state.applied.borrow();
            Ok(History {
                floor: Revision(u64::MAX),
                deletions: Vec::new(),
                blobs: load::blobs(&self.client, &self.layout, Some(loaded_at)).await?,
            })
        }
        .boxed()
    }

    fn follow(
        &self,
        sink: Arc<dyn Sink>,
        after: Revision,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        let watcher = EtcdWatcher {
            client: Arc::clone(&self.client),
            layout: self.layout.clone(),
            options: self.options.clone(),
            sink,
            state: Arc::clone(&self.watch_state),
            revision: self.layout.etcd_revision_of(after),
        };
        *self.watch_task.lock() = Some(AbortOnDropHandle::new(tokio::spawn(watcher.run())));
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
        if let Some(compactor) = &mut *self.watch_state.compactor.lock() {
            compactor.tick();
        }
    }

    fn set_blob(
        &self,
        name: Blob,
        value: Bytes,
        fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        self.put_blob(name, value, fence).boxed()
    }

    fn settle(&self, name: Arc<str>, value: Bytes) -> BoxFuture<'_, Result<Bytes, EngineError>> {
        self.put_state_if_absent(name, value).boxed()
    }

    fn raise_format(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        self.raise_format().boxed()
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn campaign<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Leadership> {
        self.leases.campaign(name).boxed()
    }

    fn begin_epoch(
        &self,
        after: Revision,
        timeline: Timeline,
    ) -> BoxFuture<'_, Result<bool, EngineError>> {
        self.put_timeline(after, timeline).boxed()
    }

    fn close(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        self.closed.store(true, Ordering::Release);
        drop(self.watch_task.lock().take());
        drop(self.watch_state.compactor.lock().take());
        async {
            self.leases.revoke().await;
            Ok(())
        }
        .boxed()
    }

    fn failure(&self) -> Option<EngineError> {
        let interruption = self.watch_state.interruption.read();
        interruption.as_ref().map(EngineError::failed)
    }

    fn ended(&self) -> BoxFuture<'_, EngineError> {
        let ended = self.watch_state.ended.cancelled();
        ended
            .map(|()| self.failure().unwrap_or(EngineError::Closed))
            .boxed()
    }

    fn failed_compactions(&self) -> u64 {
        self.failed_compactions.load(Ordering::Relaxed)
    }

    fn counters(&self) -> Counters {
        let transactions = self.transactions.load(Ordering::Relaxed);
        Counters {
            transactions,
            commits: transactions,
            pending: self.watch_state.writers.count() as u64,
            late: self.fenced_writes.load(Ordering::Relaxed),
            ..Counters::default()
        }
    }

    fn confirm(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        self.read_barrier.wait(self).boxed()
    }

    fn silence(&self) -> Duration {
        self.client.time_since_response()
    }
}
