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

#[cfg(feature = "etcd")]
use crate::engine::etcd::{EtcdEngine, EtcdOptions, TlsRenewal};
use crate::{
    Body, CommitError, Expired, Handle, HandleListing, Key, ListQuery, Listing, Object, OpenError,
    Revision, Scope, Statistics, StoreOptions, Watch, Write,
    cache::Cache,
    encryption::{ACTIVE_KEY, Keyring, cipher::Cipher, engine::EncryptingEngine},
    engine::{
        Blob, Engine, EngineError, FIRST_REVISION, History, Sink, TransactError, embedded,
        embedded::{EmbeddedEngine, FILE_NAME},
        leadership::{Fence, Leadership},
        memory::MemoryEngine,
    },
};

/// A handle to a store. Cloning it is cheap.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    cache: Arc<Cache>,
    engine: Box<dyn Engine>,
    cipher: Arc<Cipher>,
    maintenance: Mutex<Option<AbortOnDropHandle<()>>>,
    /// Whether a write has failed since a probe last succeeded, and the error of the last probe.
    probe: Mutex<(bool, Option<String>)>,
}

impl Store {
    /// Opens or creates `dir/store.redb`, which must not be encrypted. Must be called in a tokio runtime.
    pub async fn open(dir: &Path, options: StoreOptions) -> Result<Self, OpenError> {
        Self::open_with_keys(dir, options, Keyring::default()).await
    }

    /// Opens like [`open`](Self::open), with the keys that an encrypted store needs.
    pub async fn open_with_keys(
        dir: &Path,
        options: StoreOptions,
        keyring: Keyring,
    ) -> Result<Self, OpenError> {
        let cipher = Arc::new(Cipher::new(keyring, Arc::clone(&options.attributes)));
        let key_error =
            |error| embedded::io_error(&dir.join(FILE_NAME), std::io::Error::other(error));
        if let Some(id) = embedded::peek_state(dir, ACTIVE_KEY) {
            cipher.require_key(&id, "the store").map_err(key_error)?;
        }
        let engine = EmbeddedEngine::open(dir, &options).await?;
        let opened = Self::decrypting(Box::new(engine), &options, Arc::clone(&cipher)).await;
        opened.map_err(|error| match cipher.failure.get() {
            Some(_) => key_error(error),
            None => embedded::damaged_error(dir, error),
        })
    }

    /// Opens `dir/store.redb` without keys, to back it up or to read what is not confidential. Encrypted objects are not JSON.
    pub async fn open_without_decrypting(dir: &Path) -> Result<Self, OpenError> {
        let options = StoreOptions::without_attributes();
        let engine = EmbeddedEngine::open(dir, &options).await?;
        let opened = Self::from_engine(Box::new(engine), &options).await;
        opened.map_err(|error| embedded::damaged_error(dir, error))
    }

    /// Writes a backup of a store that is not open, and leaves the store in its format.
    pub fn backup_stopped(dir: &Path, to: &Path) -> Result<(), OpenError> {
        embedded::copy_file(&dir.join(FILE_NAME), to, 0).map(drop)
    }

    /// Returns whether `dir` contains a store file.
    pub fn exists(dir: &Path) -> bool {
        dir.join(FILE_NAME).exists()
    }

    /// Opens the store under a key prefix in etcd, with the keys that an encrypted store needs. Must be called in a tokio runtime.
    #[cfg(feature = "etcd")]
    pub async fn open_etcd(
        etcd: &EtcdOptions,
        options: StoreOptions,
        keyring: Keyring,
    ) -> Result<Self, OpenError> {
        Ok(Self::open_etcd_with_renewal(etcd, options, keyring)
            .await?
            .0)
    }

    /// Opens like [`open_etcd`](Self::open_etcd), and also returns the means to renew its certificates.
    #[cfg(feature = "etcd")]
    pub async fn open_etcd_with_renewal(
        etcd: &EtcdOptions,
        options: StoreOptions,
        keyring: Keyring,
    ) -> Result<(Self, TlsRenewal), OpenError> {
        let cipher = Arc::new(Cipher::new(keyring, Arc::clone(&options.attributes)));
        let failed = |error: EngineError| OpenError::Etcd {
            endpoints: etcd.endpoints.join(","),
            reason: error.to_string(),
        };
        let engine = EtcdEngine::open(etcd, &options).await.map_err(failed)?;
        let renewal = engine.tls_renewal();
        let store = Self::decrypting(Box::new(engine), &options, cipher).await;
        Ok((store.map_err(failed)?, renewal))
    }

    /// Creates an in-memory store, which lives until its last handle is dropped.
    #[expect(clippy::needless_pass_by_value, reason = "as in `open`")]
    pub fn in_memory(options: StoreOptions) -> Self {
        let cache = Arc::new(Cache::new(&options));
        let engine = MemoryEngine::following(Arc::clone(&cache) as Arc<dyn Sink>);
        let history = History {
            floor: FIRST_REVISION,
            ..History::default()
        };
        cache.finish_load(FIRST_REVISION, history);
        Self {
            inner: Arc::new(Inner {
                cache,
                engine: Box::new(engine),
                cipher: Arc::new(Cipher::new(
                    Keyring::default(),
                    Arc::clone(&options.attributes),
                )),
                maintenance: Mutex::default(),
                probe: Mutex::default(),
            }),
        }
    }

    async fn decrypting(
        inner: Box<dyn Engine>,
        options: &StoreOptions,
        cipher: Arc<Cipher>,
    ) -> Result<Self, EngineError> {
        let engine = EncryptingEngine {
            inner,
            cipher: Arc::clone(&cipher),
        };
        Self::load(Box::new(engine), options, cipher).await
    }

    /// Opens a store that passes values to `engine` as they are. The simulation brings its own engine.
    pub async fn from_engine(
        engine: Box<dyn Engine>,
        options: &StoreOptions,
    ) -> Result<Self, EngineError> {
        let cipher = Cipher::new(Keyring::default(), Arc::clone(&options.attributes));
        Self::load(engine, options, Arc::new(cipher)).await
    }

    /// Fills the watch cache from `engine`, subscribes it to later changes and starts the maintenance task.
    async fn load(
        engine: Box<dyn Engine>,
        options: &StoreOptions,
        cipher: Arc<Cipher>,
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
        let inner = Arc::new(Inner {
            cache,
            engine,
            cipher,
            maintenance: Mutex::default(),
            probe: Mutex::default(),
        });
        let upkeep = tokio::spawn(maintenance(
            Arc::downgrade(&inner),
            options.checkpoint_interval,
        ));
        *inner.maintenance.lock() = Some(AbortOnDropHandle::new(upkeep));
        Ok(Self { inner })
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

    pub(crate) fn cipher(&self) -> &Cipher {
        &self.inner.cipher
    }

    pub(crate) fn engine(&self) -> &dyn Engine {
        &*self.inner.engine
    }

    /// Flushes volatile objects to disk, if the engine persists them.
    pub(crate) async fn checkpoint(&self) -> Result<(), EngineError> {
        self.inner.checkpoint().await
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
        let stored = self.inner.engine.settle(name.into(), value).await?;
        if !self.is_shared() {
            let name = Blob::State(name.into());
            self.inner.cache.set_blob(name, Some(stored.clone()));
        }
        Ok(stored)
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
        let engine = &self.inner.engine;
        engine.set_blob(name.clone(), value.clone(), leader).await?;
        if !engine.is_shared() {
            self.inner.cache.set_blob(name, Some(value));
        }
        Ok(())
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

    /// Writes a consistent online backup to a new file and returns its revision. The file appears under its final name only when
    /// it is complete.
    pub async fn backup(&self, to: &Path) -> Result<Revision, EngineError> {
        self.inner.checkpoint().await?;
        self.inner.engine.backup(to.to_owned()).await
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

    /// After a failed write, tries one of an ordinary object's largest size. Small ones may still fit into a full disk.
    pub async fn probe(&self) {
        const NAME: &str = "probe";
        if !std::mem::take(&mut self.inner.probe.lock().0) {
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

/// Compacts and checkpoints at every interval until the store is dropped.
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
