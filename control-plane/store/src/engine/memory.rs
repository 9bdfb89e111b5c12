//! The in-memory storage engine, for simulated member clusters and unit tests.

use std::{
    collections::BTreeMap,
    ops::Bound,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, ready};
use parking_lot::Mutex;

use super::{
    Applied, Blob, Counters, Engine, EngineError, FIRST_REVISION, History, Page, RangeQuery, Sink,
    TransactError, leadership::Fence,
};
use crate::{Change, Key, Object, Revision, Write};

/// A storage engine that persists nothing.
#[derive(Default)]
pub struct MemoryEngine {
    inner: Mutex<Inner>,
    transactions: AtomicU64,
}

struct Inner {
    objects: BTreeMap<Key, Arc<Object>>,
    revision: Revision,
    sink: Option<Arc<dyn Sink>>,
    closed: bool,
}

impl Default for Inner {
    fn default() -> Self {
        Self {
            objects: BTreeMap::new(),
            revision: FIRST_REVISION,
            sink: None,
            closed: false,
        }
    }
}

impl MemoryEngine {
    /// Returns an engine with the present objects, as the restore of a backup would have them.
    #[must_use]
    pub fn restored(&self) -> Self {
        let (inner, mut engine) = (self.inner.lock(), Self::default());
        let copy = engine.inner.get_mut();
        (copy.objects, copy.revision) = (
            inner.objects.clone(),
            Revision(inner.revision.0 + crate::restore::REVISION_GAP),
        );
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
    fn range(&self, query: RangeQuery) -> BoxFuture<'_, Result<Page, EngineError>> {
        let inner = self.inner.lock();
        if let Some(at) = query.at
            && at != inner.revision
        {
            return ready(Err(EngineError::Compacted(at))).boxed();
        }
        let from = query.after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut rest = inner.objects.range((from, Bound::Unbounded));
        let objects = rest
            .by_ref()
            .take(query.limit)
            .map(|(_, object)| Arc::clone(object))
            .collect();
        ready(Ok(Page {
            objects,
            revision: inner.revision,
            more: rest.next().is_some(),
        }))
        .boxed()
    }

    fn history(&self) -> BoxFuture<'_, Result<History, EngineError>> {
        ready(Ok(History {
            floor: self.inner.lock().revision,
            ..History::default()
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
        _name: Blob,
        _value: Bytes,
        _fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        ready(Ok(())).boxed()
    }

    fn backup(&self, _to: PathBuf) -> BoxFuture<'_, Result<Revision, EngineError>> {
        ready(Err(EngineError::failed(
            "an in-memory store cannot be backed up",
        )))
        .boxed()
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
