//! A storage engine in memory that outlives a crash of its program, takes time to write, and reports every write.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use evenkeel_store::{
    Change, Fence, Object, Revision, Store, StoreOptions, Timeline, Write,
    engine::{
        Blob, Counters, Engine, EngineError, History, Page, Sink, TransactError,
        memory::MemoryEngine,
    },
};
use futures::{
    future::{BoxFuture, FutureExt as _},
    stream::BoxStream,
};
use tokio::sync::Notify;

use super::fuse::Fuse;
use crate::{
    fleet::{self, Observation, Observer},
    history::Cluster,
};

static OPTIONS: LazyLock<StoreOptions> =
    LazyLock::new(|| StoreOptions::new(evenkeel_kinds::attributes()));

#[derive(Clone)]
pub struct Disk {
    pub(super) memory: Arc<MemoryEngine>,
    /// The member whose store this is, or `None` for the control plane.
    cluster: Option<Cluster>,
    observer: Observer,
    fuse: Fuse,
    /// Notified after each write.
    pub written: Arc<Notify>,
}

impl Disk {
    pub fn new(cluster: Option<Cluster>, observer: Observer) -> Self {
        Self {
            memory: Arc::default(),
            cluster,
            observer,
            fuse: Fuse::default(),
            written: Arc::default(),
        }
    }

    /// Opens a store on this disk. It writes until `fuse` blows.
    pub async fn open(&self, fuse: Fuse) -> Store {
        let engine = Box::new(Self {
            fuse,
            ..self.clone()
        });
        let store = Store::from_engine(engine, &OPTIONS).await;
        store.expect("memory can be read")
    }

    fn report(&self, object: &Object, is_deleted: bool) {
        if self.cluster.is_none() && object.key.resource.plural() != "leases" {
            drop(self.observer.send(Observation {
                cluster: None,
                resource: fleet::WRITES,
                object: format!("{}/{}", object.key.resource.plural(), object.key.name()).into(),
                is_deleted,
            }));
        }
        let collections = self
            .cluster
            .map_or(&fleet::REPORTED[..], |_| &fleet::HELD[..]);
        let simulated = fleet::SIMULATED.iter().filter(|_| self.cluster.is_some());
        let mut resources = collections
            .iter()
            .chain(simulated)
            .copied()
            .map(fleet::plural);
        if let Some(resource) = resources.find(|resource| *resource == object.key.resource.plural())
        {
            drop(self.observer.send(Observation {
                cluster: self.cluster,
                resource,
                object: serde_json::from_slice(&object.json).expect("objects are JSON"),
                is_deleted,
            }));
        }
    }
}

impl Engine for Disk {
    fn transact(
        &self,
        writes: Vec<Write>,
        fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<Vec<Arc<Object>>, TransactError>> {
        async move {
            tokio::time::sleep(Duration::from_millis(rand::random_range(1..8))).await;
            if !self.fuse.admit_write() {
                return Err(EngineError::Closed.into());
            }
            let deletions: Vec<_> = writes
                .iter()
                .map(|write| matches!(write.change, Change::Delete))
                .collect();
            let objects = self.memory.transact(writes, fence).await?;
            for (object, is_deleted) in objects.iter().zip(deletions) {
                self.report(object, is_deleted);
            }
            self.written.notify_one();
            Ok(objects)
        }
        .boxed()
    }

    /// The content stays for the next start.
    fn close(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        std::future::ready(Ok(())).boxed()
    }

    fn load(&self) -> BoxStream<'_, Result<Page, EngineError>> {
        self.memory.load()
    }

    fn history(&self) -> BoxFuture<'_, Result<History, EngineError>> {
        self.memory.history()
    }

    fn follow(
        &self,
        sink: Arc<dyn Sink>,
        after: Revision,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        self.memory.follow(sink, after)
    }

    fn checkpoint(&self, objects: Vec<Arc<Object>>) -> BoxFuture<'_, Result<(), EngineError>> {
        self.memory.checkpoint(objects)
    }

    fn compact(&self, floor: Revision) {
        self.memory.compact(floor);
    }

    fn set_blob(
        &self,
        name: Blob,
        value: Bytes,
        fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        self.memory.set_blob(name, value, fence)
    }

    fn begin_epoch(
        &self,
        after: Revision,
        timeline: Timeline,
    ) -> BoxFuture<'_, Result<bool, EngineError>> {
        self.memory.begin_epoch(after, timeline)
    }

    fn failure(&self) -> Option<EngineError> {
        None
    }

    fn counters(&self) -> Counters {
        self.memory.counters()
    }
}
