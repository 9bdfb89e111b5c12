//! The in-memory storage engine, for simulated member clusters and unit tests.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::{BoxFuture, FutureExt as _, ready},
    stream::{self, BoxStream},
};
use parking_lot::Mutex;

use super::{
    Applied, Blob, Counters, Engine, EngineError, FIRST_REVISION, History, Page, Sink,
    TransactError, leadership::Fence,
};
use crate::{Change, Key, Object, Revision, Timeline, Write, timeline::TIMELINE};

/// A storage engine that persists nothing.
#[derive(Default)]
pub struct MemoryEngine {
    inner: Mutex<Inner>,
    transactions: AtomicU64,
}

struct Inner {
    objects: BTreeMap<Key, Arc<Object>>,
    states: BTreeMap<Blob, Bytes>,
    revision: Revision,
    sink: Option<Arc<dyn Sink>>,
    closed: bool,
}

impl Default for Inner {
    fn default() -> Self {
        Self {
            objects: BTreeMap::new(),
            states: BTreeMap::new(),
            revision: FIRST_REVISION,
            sink: None,
            closed: false,
        }
    }
}

impl MemoryEngine {
    /// Returns an engine with the present content, as a copy of a data directory would have it.
    #[must_use]
    pub fn copied(&self) -> Self {
        let inner = self.inner.lock();
        let mut engine = Self::default();
        *engine.inner.get_mut() = Inner {
            objects: inner.objects.clone(),
            states: inner.states.clone(),
            revision: inner.revision,
            ..Inner::default()
        };
        engine
    }

    /// Returns an engine with the present content, as the restore of a backup would have it.
    #[must_use]
    pub fn restored(&self) -> Self {
        let mut engine = self.copied();
        engine.inner.get_mut().revision.0 += crate::restore::REVISION_GAP;
        engine
    }

    /// Creates an empty engine that sends its changes to `sink`.
    pub(crate) fn following(sink: Arc<dyn Sink>) -> Self {
        let engine = Self::default();
        engine.inner.lock().sink = Some(sink);
        engine
    }
}

impl Inner {
    fn set_blob(&mut self, name: Blob, value: Bytes) {
        if matches!(name, Blob::State(_)) {
            self.states.insert(name.clone(), value.clone());
        }
        if let Some(sink) = &self.sink {
            sink.set_blob(name, Some(value));
        }
    }

    fn transact(&mut self, writes: Vec<Write>) -> Result<Vec<Arc<Object>>, TransactError> {
        if self.closed {
            return Err(EngineError::Closed.into());
        }
        for write in &writes {
            let current = self.objects.get(&write.key).map(|object| object.revision);
            if !write.precondition_holds(current) {
                return Err(TransactError::Conflict(write.key.clone()));
            }
        }
        let mut changes = Vec::with_capacity(writes.len());
        for write in writes {
            self.revision = self.revision.next();
            let revision = self.revision;
            changes.push(match write.change {
                Change::Put(body) => {
                    let created = self
                        .objects
                        .get(&write.key)
                        .map_or(revision, |old| old.created);
                    let object =
                        Arc::new(Object::assemble(write.key.clone(), body, revision, created));
                    self.objects.insert(write.key, Arc::clone(&object));
                    Applied::Put(object)
                }
                Change::Delete => {
                    self.objects.remove(&write.key);
                    Applied::Delete {
                        key: write.key,
                        revision,
                    }
                }
            });
        }
        Ok(match &self.sink {
            Some(sink) => sink.apply(changes),
            None => Vec::new(),
        })
    }
}

impl Engine for MemoryEngine {
    fn load(&self) -> BoxStream<'_, Result<Page, EngineError>> {
        let inner = self.inner.lock();
        let page = Page {
            objects: inner.objects.values().cloned().collect(),
            revision: inner.revision,
        };
        stream::iter([Ok(page)]).boxed()
    }

    fn history(&self) -> BoxFuture<'_, Result<History, EngineError>> {
        let inner = self.inner.lock();
        ready(Ok(History {
            floor: inner.revision,
            deletions: Vec::new(),
            blobs: inner.states.clone().into_iter().collect(),
        }))
        .boxed()
    }

    fn follow(
        &self,
        sink: Arc<dyn Sink>,
        _after: Revision,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        self.inner.lock().sink = Some(sink);
        ready(Ok(())).boxed()
    }

    fn transact(
        &self,
        writes: Vec<Write>,
        _fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<Vec<Arc<Object>>, TransactError>> {
        // The sink is called under the lock, which keeps the changes in order.
        let result = self.inner.lock().transact(writes);
        if result.is_ok() {
            self.transactions.fetch_add(1, Ordering::Relaxed);
        }
        ready(result).boxed()
    }

    fn checkpoint(&self, _objects: Vec<Arc<Object>>) -> BoxFuture<'_, Result<(), EngineError>> {
        ready(Ok(())).boxed()
    }

    fn compact(&self, _floor: Revision) {}

    fn set_blob(
        &self,
        name: Blob,
        value: Bytes,
        _fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        self.inner.lock().set_blob(name, value);
        ready(Ok(())).boxed()
    }

    fn begin_epoch(
        &self,
        after: Revision,
        mut timeline: Timeline,
    ) -> BoxFuture<'_, Result<bool, EngineError>> {
        let mut inner = self.inner.lock();
        let name = Blob::State(TIMELINE.into());
        let current = inner
            .states
            .get(&name)
            .and_then(|json| Timeline::decode(json));
        if current.unwrap_or_default().start() != after {
            return ready(Ok(false)).boxed();
        }
        timeline.close_previous(inner.revision);
        inner.set_blob(name, timeline.encode());
        inner.revision = timeline.start();
        if let Some(sink) = &inner.sink {
            sink.progress(inner.revision);
        }
        ready(Ok(true)).boxed()
    }

    fn close(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        let mut inner = self.inner.lock();
        inner.closed = true;
        inner.sink = None;
        ready(Ok(())).boxed()
    }

    fn failure(&self) -> Option<EngineError> {
        None
    }

    fn counters(&self) -> Counters {
        let transactions = self.transactions.load(Ordering::Relaxed);
        Counters {
            transactions,
            commits: transactions,
            ..Counters::default()
        }
    }
}
