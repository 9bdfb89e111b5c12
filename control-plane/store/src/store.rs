//! The store handle, which sends writes to a storage engine and serves reads from the watch cache.

use std::{
    fmt,
    path::Path,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures::TryStreamExt as _;
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    Body, CommitError, Expired, Handle, HandleListing, Key, ListQuery, Listing, Object, OpenError,
    Revision, Scope, Snapshot, Statistics, StoreOptions, Timeline, Watch, Write,
    cache::Cache,
    encryption::{Keyring, cipher::Cipher},
    engine::{
        Blob, Engine, EngineError, FIRST_REVISION, History, Sink, TransactError, embedded,
        embedded::{EmbeddedEngine, FILE_NAME},
        leadership::{Fence, Leadership},
        memory::MemoryEngine,
    },
    repair::Repairs,
    timeline::EpochCause,
};

/// The stored bytes that are checked for damage in each checkpoint interval.
const SCRUBBED_BYTES: u64 = 64 << 20;

/// A handle to a store. Cloning it is cheap.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

/// What guards the stored form of a store.
#[derive(Default)]
pub(crate) struct Protection {
    pub keyring: Keyring,
    /// Only a store in etcd has one.
    pub cipher: Option<Arc<Cipher>>,
    pub repairs: Repairs,
}

struct Inner {
    cache: Arc<Cache>,
    engine: Box<dyn Engine>,
    protection: Protection,
    /// The epoch of this start, until it has been stored.
    due_epoch: Mutex<Option<EpochCause>>,
    maintenance: Mutex<Option<AbortOnDropHandle<()>>>,
    /// Whether a write has failed since a probe last succeeded, and the error of the last probe.
    probe: Mutex<(bool, Option<String>)>,
}

impl Store {
    /// Opens or creates `dir/store.redb`. A new or converted file gets the preferred key. Must be called in a tokio runtime.
    pub async fn open(
        dir: &Path,
        options: StoreOptions,
        keyring: Keyring,
    ) -> Result<Self, OpenError> {
        let protection = Protection {
            keyring,
            ..Protection::default()
        };
        let engine = EmbeddedEngine::open(dir, &options, &protection).await?;
        let opened = Self::load(Box::new(engine), &options, protection).await;
        opened.map_err(|error| embedded::damaged_error(&dir.join(FILE_NAME), error))
    }

    /// Returns whether `dir` contains a store file.
    pub fn exists(dir: &Path) -> bool {
        dir.join(FILE_NAME).exists()
    }

    /// Fails if `dir` has a store that is encrypted with a key which the keyring lacks.
    pub fn check_key(dir: &Path, keyring: &Keyring) -> Result<(), OpenError> {
        if !Self::exists(dir) {
            return Ok(());
        }
        embedded::check_key(&dir.join(FILE_NAME), keyring)
    }

    /// Creates an in-memory store, which lives until its last handle is dropped.
    #[expect(clippy::needless_pass_by_value, reason = "as in `open`")]
    pub fn in_memory(options: StoreOptions) -> Self {
        let cache = Arc::new(Cache::new(&options));
        let history = History {
            floor: FIRST_REVISION,
            ..History::default()
        };
        cache.finish_load(FIRST_REVISION, history);
        Self::over_memory(cache)
    }

    pub(crate) fn over_memory(cache: Arc<Cache>) -> Self {
        let engine = MemoryEngine::following(Arc::clone(&cache) as Arc<dyn Sink>);
        Self::new(cache, Box::new(engine), Protection::default())
    }

    fn new(cache: Arc<Cache>, engine: Box<dyn Engine>, protection: Protection) -> Self {
        Self {
            inner: Arc::new(Inner {
                cache,
                engine,
                protection,
                due_epoch: Mutex::default(),
                maintenance: Mutex::default(),
                probe: Mutex::default(),
            }),
        }
    }

    /// Opens a store on an engine that keeps nothing on a disk. The simulation brings its own.
    pub async fn from_engine(
        engine: Box<dyn Engine>,
        options: &StoreOptions,
    ) -> Result<Self, EngineError> {
        Self::load(engine, options, Protection::default()).await
    }

    /// Fills the watch cache from `engine`, subscribes it to later changes and starts the maintenance task.
    pub(crate) async fn load(
        engine: Box<dyn Engine>,
        options: &StoreOptions,
        protection: Protection,
    ) -> Result<Self, EngineError> {
        let cache = Arc::new(Cache::new(options));
        let (mut pages, mut revision) = (engine.load(), FIRST_REVISION);
        let mut next = pages.try_next().await?;
        while let Some(page) = next {
            revision = page.revision;
            // The engine reads the next page while this one is packed.
            next = futures::join!(pages.try_next(), async { cache.load(page.objects) }).0?;
        }
        drop(pages);
        let mut history = engine.history().await?;
        history.floor = history.floor.min(revision);
        cache.finish_load(revision, history);
        engine
            .follow(Arc::clone(&cache) as Arc<dyn Sink>, revision)
            .await?;
        let store = Self::new(cache, engine, protection);
        let upkeep = tokio::spawn(maintenance(
            Arc::downgrade(&store.inner),
            options.checkpoint_interval,
        ));
        *store.inner.maintenance.lock() = Some(AbortOnDropHandle::new(upkeep));
        Ok(store)
    }

    /// Returns the latest revision that is visible to readers.
    pub fn revision(&self) -> Revision {
        self.inner.cache.revision()
    }

    /// Waits until [`revision`](Self::revision) is at least the given revision.
    pub async fn reached(&self, revision: Revision) {
        self.inner.cache.reached(revision).await;
    }

    pub fn get(&self, key: &Key) -> Option<Arc<Object>> {
        self.inner.cache.get(key).as_ref().map(Handle::object)
    }

    /// Returns a handle to one state of an object. It shares the cache's memory if that is the current state.
    pub fn handle(&self, object: &Arc<Object>) -> Handle {
        self.inner.cache.handle(object)
    }

    /// Lists the objects in `scope` that match `filter`. Fails if `query.at` is older than the retained history.
    pub fn list(
        &self,
        scope: &Scope,
        query: &ListQuery,
        filter: &dyn Fn(&Object) -> bool,
    ) -> Result<Listing, Expired> {
        let listing = self.list_handles(scope, query, &|handle| filter(&handle.object()));
        listing.map(Listing::from)
    }

    /// Lists like [`list`](Self::list), without a copy of any object.
    pub fn list_handles(
        &self,
        scope: &Scope,
        query: &ListQuery,
        filter: &dyn Fn(&Handle) -> bool,
    ) -> Result<HandleListing, Expired> {
        self.inner.cache.list(scope, query, filter)
    }

    /// Commits the writes atomically. On return they are durable and visible to all reads. Revisions rise between transactions
    /// and never decrease within one: an engine assigns either one revision per write or one to all. A deletion returns the last
    /// state at the deletion's revision. If the future is dropped, the writes may still be committed.
    pub async fn commit(&self, writes: Vec<Write>) -> Result<Vec<Arc<Object>>, CommitError> {
        self.commit_as(None, writes).await
    }

    /// Commits like [`commit`](Self::commit). With a `leader` fence, nothing is written if that leadership has ended.
    pub async fn commit_as(
        &self,
        leader: Option<&Fence>,
        writes: Vec<Write>,
    ) -> Result<Vec<Arc<Object>>, CommitError> {
        if writes.is_empty() {
            return Ok(Vec::new());
        }
        if let Some(write) = writes.iter().find(|write| !write.is_valid()) {
            return Err(invalid_body_error(&write.key));
        }
        if let Some(duplicate) = find_duplicate_key(&writes) {
            return Err(self.conflict(duplicate.clone()));
        }
        if self.inner.due_epoch.lock().is_some() {
            Box::pin(self.begin_due_epoch()).await?;
        }
        self.inner
            .engine
            .transact(writes, leader.cloned())
            .await
            .map_err(|error| match error {
                TransactError::Conflict(key) => self.conflict(key),
                TransactError::Engine(error) => {
                    if matches!(error, EngineError::Failed(_)) {
                        let mut probe = self.inner.probe.lock();
                        // In etcd, a write also fails when its leader has lost the election.
                        *probe = (
                            true,
                            (!self.is_shared())
                                .then(|| error.to_string())
                                .or(probe.1.take()),
                        );
                    }
                    error.into()
                }
            })
    }

    fn conflict(&self, key: Key) -> CommitError {
        CommitError::Conflict {
            current: self.get(&key),
            key,
        }
    }

    /// Performs a volatile write: replaces an object's body in memory and keeps its revision. This process's readers and watchers
    /// see it at once; the next checkpoint flushes it (not on etcd). A durable write prepared earlier still overwrites it.
    pub fn renew(&self, key: &Key, body: Body) -> Result<Arc<Object>, CommitError> {
        self.renew_if(key, None, body)
    }

    /// Renews like [`renew`](Self::renew), but returns a conflict if another renewal or a durable write has replaced `from`.
    pub fn renew_from(&self, from: &Arc<Object>, body: Body) -> Result<Arc<Object>, CommitError> {
        self.renew_if(&from.key, Some(from), body)
    }

    fn renew_if(
        &self,
        key: &Key,
        from: Option<&Arc<Object>>,
        body: Body,
    ) -> Result<Arc<Object>, CommitError> {
        if !body.is_valid() {
            return Err(invalid_body_error(key));
        }
        self.inner.cache.renew(key, from, body)
    }

    /// Watches all changes in `scope` after a revision. A watch from a future revision yields nothing until that is reached.
    pub fn watch(&self, scope: &Scope, after: Revision) -> Result<Watch, Expired> {
        let cache = &self.inner.cache;
        let (queue, backlog) = cache.subscribe(scope, after)?;
        Ok(Watch::new(
            Arc::clone(cache),
            queue,
            scope.clone(),
            after,
            backlog,
        ))
    }

    /// Lists `scope` and starts a watch at the revision of that list, atomically.
    pub fn list_and_watch(&self, scope: &Scope) -> (Listing, Watch) {
        let (listing, watch) = self.list_handles_and_watch(scope);
        (listing.into(), watch)
    }

    /// Lists and watches like [`list_and_watch`](Self::list_and_watch), without a copy of any object.
    pub fn list_handles_and_watch(&self, scope: &Scope) -> (HandleListing, Watch) {
        let cache = &self.inner.cache;
        let (listing, queue) = cache.list_and_subscribe(scope);
        let after = listing.revision;
        let watch = Watch::new(Arc::clone(cache), queue, scope.clone(), after, Vec::new());
        (listing, watch)
    }

    /// Returns a state blob: a small named value that a controller persists outside of API objects.
    pub fn state(&self, name: &str) -> Option<Bytes> {
        self.inner.cache.blob(&Blob::State(name.into()))
    }

    pub(crate) fn states(&self) -> Vec<(Arc<str>, Bytes)> {
        self.inner.cache.states()
    }

    /// Returns the whole content, with the volatile writes.
    pub fn snapshot(&self) -> Snapshot {
        self.inner.cache.snapshot()
    }

    pub fn timeline(&self) -> Arc<Timeline> {
        self.inner.cache.timeline()
    }

    /// Returns the keys that this store was opened with.
    pub fn keyring(&self) -> &Keyring {
        &self.inner.protection.keyring
    }

    pub fn repairs(&self) -> &Repairs {
        &self.inner.protection.repairs
    }

    pub(crate) fn cipher(&self) -> Option<&Cipher> {
        self.inner.protection.cipher.as_deref()
    }

    pub(crate) fn due_epoch(&self) -> &Mutex<Option<EpochCause>> {
        &self.inner.due_epoch
    }

    pub(crate) fn engine(&self) -> &dyn Engine {
        &*self.inner.engine
    }

    /// Stores a state blob. The blob is durable on return and has no revision.
    pub async fn set_state(&self, name: &str, value: Bytes) -> Result<(), CommitError> {
        self.set_state_as(None, name, value).await
    }

    /// Stores a blob like [`set_state`](Self::set_state). With a `leader` fence, nothing is written if that leadership has ended.
    pub async fn set_state_as(
        &self,
        leader: Option<&Fence>,
        name: &str,
        value: Bytes,
    ) -> Result<(), CommitError> {
        let name = Blob::State(name.into());
        self.set_blob(name, value, leader.cloned()).await
    }

    /// Stores a state blob if absent, and returns the stored value. When several replicas start on an empty store, the first
    /// writer wins.
    pub async fn settle_state(&self, name: &str, value: Bytes) -> Result<Bytes, CommitError> {
        if let Some(existing) = self.state(name) {
            return Ok(existing);
        }
        Ok(self.inner.engine.settle(name.into(), value).await?)
    }

    /// Broadcasts a named value to all replicas that share the store. The value is deleted when this replica's lease expires.
    pub async fn post(&self, name: &str, notice: Bytes) -> Result<(), CommitError> {
        self.set_blob(Blob::Notice(name.into()), notice, None).await
    }

    /// Returns the current broadcasts of all replicas, by name. See [`post`](Self::post).
    pub fn notices(&self) -> Vec<(Arc<str>, Bytes)> {
        self.inner.cache.notices()
    }

    async fn set_blob(
        &self,
        name: Blob,
        value: Bytes,
        leader: Option<Fence>,
    ) -> Result<(), CommitError> {
        Ok(self.inner.engine.set_blob(name, value, leader).await?)
    }

    /// Raises a store in etcd to [`FORMAT`](crate::FORMAT). Replicas of a lower format stop, and cannot start again.
    pub async fn raise_format(&self) -> Result<(), CommitError> {
        Ok(self.inner.engine.raise_format().await?)
    }

    /// Returns whether other processes can use this store concurrently, which is the case on etcd.
    pub fn is_shared(&self) -> bool {
        self.inner.engine.is_shared()
    }

    /// Runs leader election and waits until this process wins. Returns immediately if the store is not shared. `name` is the
    /// identity that other replicas see.
    pub async fn campaign(&self, name: &str) -> Leadership {
        self.inner.engine.campaign(name).await
    }

    /// Checks all stored bytes, repairs damage from memory, and gives back the space of large deletions. The maintenance task does the
    /// same bit by bit.
    pub async fn scrub(&self) -> Result<(), CommitError> {
        self.inner.engine.scrub(u64::MAX).await?;
        self.repair_values().await
    }

    /// Lets the engine discard history that this store cannot serve anyway. The maintenance task also does this periodically.
    pub fn compact(&self) {
        self.inner.engine.compact(self.inner.cache.floor());
    }

    /// Ends all watches, completes pending writes, flushes volatile objects and releases the files.
    pub async fn close(&self) -> Result<(), EngineError> {
        self.inner.cache.close();
        drop(self.inner.maintenance.lock().take());
        let flushed = self.inner.checkpoint().await;
        // Only this process can still repair the file, and the next start would refuse a damaged one.
        if let Err(EngineError::Failed(error)) = self.inner.engine.scrub(u64::MAX).await {
            tracing::warn!(%error, "failed to check the store file before closing it");
        }
        let closed = self.inner.engine.close().await;
        match flushed {
            Err(EngineError::Closed) | Ok(()) => closed,
            Err(error) => Err(error),
        }
    }

    /// Returns why writes currently fail, for readiness checks. The failure clears itself when the disk or etcd recovers.
    pub fn failure(&self) -> Option<String> {
        self.inner.engine.failure().map(|error| error.to_string())
    }

    /// Returns why the store takes no writes. Unlike [`Self::failure`], that lasts until [`Self::probe`] succeeds.
    pub fn write_failure(&self) -> Option<String> {
        self.inner.probe.lock().1.clone().or_else(|| self.failure())
    }

    /// Repairs the values that were changed in etcd. After a failed write, tries one of an ordinary object's largest size.
    /// Small ones may still fit into a full disk.
    pub async fn probe(&self) {
        const NAME: &str = "probe";
        if let Err(error) = self.repair_values().await {
            tracing::warn!(%error, "failed to repair a damaged value in etcd; retrying");
        }
        let has_failed = std::mem::take(&mut self.inner.probe.lock().0);
        if !has_failed && self.due_epoch().lock().is_none() {
            return;
        }
        let written = match self.set_state(NAME, vec![b' '; 512 << 10].into()).await {
            Ok(()) | Err(CommitError::TooLarge(_)) => {
                self.set_state(NAME, Bytes::from_static(b" ")).await
            }
            failed => failed,
        };
        let mut probe = self.inner.probe.lock();
        *probe = (
            probe.0 || written.is_err(),
            written.err().map(|error| error.to_string()),
        );
    }

    /// Returns how many compactions etcd has not carried out.
    pub fn failed_compactions(&self) -> u64 {
        self.inner.engine.failed_compactions()
    }

    /// Waits until the store has failed permanently and returns the cause. The process must then exit, so that it is restarted.
    pub async fn ended(&self) -> EngineError {
        self.inner.engine.ended().await
    }

    /// Waits until reads reflect every write that any replica acknowledged before this call (a read barrier). Returns immediately
    /// if the store is not shared. Without the barrier, reads reflect only what this replica's watch has received.
    pub async fn catch_up(&self) -> Result<(), CommitError> {
        Ok(self.inner.engine.confirm().await?)
    }

    /// Returns the time since etcd last responded. The lease is renewed every second, so more than a few seconds mean an outage.
    /// Returns zero if the store is not shared.
    pub fn silence(&self) -> Duration {
        self.inner.engine.silence()
    }

    pub fn statistics(&self) -> Statistics {
        let engine = self.inner.engine.counters();
        let cache = self.inner.cache.stats();
        Statistics {
            writes: engine.transactions,
            commits: engine.commits,
            fsyncs: engine.fsyncs,
            written_bytes: engine.written_bytes,
            pending_writes: engine.pending,
            late_writes: engine.late,
            volatile_writes: cache.volatile_writes,
            checkpointed: engine.checkpointed,
            events: cache.events,
            objects: cache.objects,
            bytes: cache.bytes,
            ring_events: cache.ring_events,
            ring_bytes: cache.ring_bytes,
            watchers: cache.watchers,
        }
    }
}

impl Inner {
    /// Flushes renewed objects to disk.
    async fn checkpoint(&self) -> Result<(), EngineError> {
        let renewed = self.cache.take_renewed();
        if renewed.is_empty() {
            return Ok(());
        }
        let keys: Vec<_> = renewed.iter().map(|object| object.key.clone()).collect();
        let result = self.engine.checkpoint(renewed).await;
        if result.is_err() {
            // Mark the objects dirty again, so that the next checkpoint retries them.
            self.cache.requeue_renewed(keys);
        }
        result
    }
}

/// Compacts, checkpoints and scrubs at every interval until the store is dropped.
async fn maintenance(store: Weak<Inner>, interval: Duration) {
    let mut ticks = tokio::time::interval_at(Instant::now() + interval, interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(store) = store.upgrade() else {
            return;
        };
        store.engine.compact(store.cache.floor());
        if let Err(error) = store.checkpoint().await {
            tracing::warn!(%error, "failed to flush volatile objects to disk; retrying at the next checkpoint");
        }
        if let Err(error) = store.engine.scrub(SCRUBBED_BYTES).await {
            tracing::warn!(%error, "failed to check or rewrite the store file; retrying at the next checkpoint");
        }
    }
}

/// Returns the error for a body with a bad `version_at`. This is a bug in the caller; no client input can cause it.
fn invalid_body_error(key: &Key) -> CommitError {
    CommitError::Unavailable(format!(
        "internal error: the body of {key:?} has an invalid resourceVersion offset"
    ))
}

fn find_duplicate_key(writes: &[Write]) -> Option<&Key> {
    if writes.len() == 1 {
        return None;
    }
    let mut keys: Vec<_> = writes.iter().map(|write| &write.key).collect();
    keys.sort_unstable();
    keys.windows(2)
        .find_map(|pair| (pair[0] == pair[1]).then_some(pair[0]))
}

impl From<EngineError> for CommitError {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Busy => Self::Busy,
            EngineError::TooLarge(why) => Self::TooLarge(why.to_string()),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("revision", &self.revision())
            .finish_non_exhaustive()
    }
}
