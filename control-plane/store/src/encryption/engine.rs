//! An engine that encrypts what it passes to etcd, and decrypts what comes back. The watch cache holds plain text.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::{BoxFuture, FutureExt as _},
    stream::BoxStream,
};

use super::{cipher::Cipher, envelope::Unreadable};
use crate::{
    Change, Fence, Leadership, Object, Revision, Timeline, Write,
    engine::{Applied, Blob, Counters, Engine, EngineError, History, Page, Sink, TransactError},
    snapshot::Snapshot,
};

pub(crate) struct EncryptingEngine {
    pub inner: Box<dyn Engine>,
    pub cipher: Arc<Cipher>,
}

/// Returns the error for a value that cannot be read while memory has no other state of it.
fn load_error(error: Unreadable) -> EngineError {
    match error {
        Unreadable::Damaged(_) => EngineError::failed(format!(
            "{error}: delete its key in etcd, or restore a backup"
        )),
        Unreadable::MissingKey(..) => EngineError::failed(error),
    }
}

impl Engine for EncryptingEngine {
    fn load(&self) -> BoxStream<'_, Result<Page, EngineError>> {
        let open = |page: Result<Page, EngineError>| {
            let mut page = page?;
            for object in &mut page.objects {
                *object = self
                    .cipher
                    .open_object(Arc::clone(object))
                    .map_err(load_error)?;
            }
            Ok(page)
        };
        self.inner.load().map(open).boxed()
    }

    fn history(&self) -> BoxFuture<'_, Result<History, EngineError>> {
        Box::pin(async move {
            let mut history = self.inner.history().await?;
            for (name, value) in &mut history.blobs {
                *value = self
                    .cipher
                    .open_blob(name, value.clone())
                    .map_err(load_error)?;
            }
            Ok(history)
        })
    }

    fn follow(
        &self,
        sink: Arc<dyn Sink>,
        after: Revision,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        let cipher = Arc::clone(&self.cipher);
        self.inner
            .follow(Arc::new(DecryptingSink { sink, cipher }), after)
    }

    fn transact(
        &self,
        writes: Vec<Write>,
        fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<Vec<Arc<Object>>, TransactError>> {
        let seal = |write: Write| {
            let change = match write.change {
                Change::Put(body) => Change::Put(self.cipher.seal_body(&write.key, &body)?),
                Change::Delete => Change::Delete,
            };
            Ok(Write { change, ..write })
        };
        let sealed: Result<Vec<Write>, EngineError> = match self.cipher.failure.get() {
            Some(failure) => Err(failure.clone()),
            None => writes.into_iter().map(seal).collect(),
        };
        match sealed {
            Ok(writes) => self.inner.transact(writes, fence),
            Err(error) => std::future::ready(Err(error.into())).boxed(),
        }
    }

    fn checkpoint(&self, objects: Vec<Arc<Object>>) -> BoxFuture<'_, Result<(), EngineError>> {
        // etcd writes nothing for a checkpoint.
        self.inner.checkpoint(objects)
    }

    fn compact(&self, floor: Revision) {
        self.inner.compact(floor);
    }

    fn set_blob(
        &self,
        name: Blob,
        value: Bytes,
        fence: Option<Fence>,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(async move {
            let stored = match &name {
                Blob::State(name) => self.cipher.seal_state(name, value)?,
                Blob::Notice(_) => value,
            };
            self.inner.set_blob(name, stored, fence).await
        })
    }

    fn settle(&self, name: Arc<str>, value: Bytes) -> BoxFuture<'_, Result<Bytes, EngineError>> {
        Box::pin(async move {
            let offered = self.cipher.seal_state(&name, value)?;
            let stored = self.inner.settle(Arc::clone(&name), offered).await?;
            let opened = self.cipher.open_blob(&Blob::State(name), stored);
            opened.map_err(load_error)
        })
    }

    fn begin_epoch(
        &self,
        after: Revision,
        timeline: Timeline,
    ) -> BoxFuture<'_, Result<bool, EngineError>> {
        self.inner.begin_epoch(after, timeline)
    }

    fn raise_format(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        self.inner.raise_format()
    }

    fn is_shared(&self) -> bool {
        self.inner.is_shared()
    }

    fn campaign<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Leadership> {
        self.inner.campaign(name)
    }

    fn close(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        self.inner.close()
    }

    fn failure(&self) -> Option<EngineError> {
        self.cipher
            .failure
            .get()
            .cloned()
            .or_else(|| self.inner.failure())
    }

    fn ended(&self) -> BoxFuture<'_, EngineError> {
        Box::pin(async move {
            tokio::select! {
                error = self.inner.ended() => error,
                () = self.cipher.failed.cancelled() => self.failure().unwrap_or(EngineError::Closed),
            }
        })
    }

    fn counters(&self) -> Counters {
        self.inner.counters()
    }

    fn confirm(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        self.inner.confirm()
    }

    fn failed_compactions(&self) -> u64 {
        self.inner.failed_compactions()
    }

    fn silence(&self) -> Duration {
        self.inner.silence()
    }
}

/// Decrypts changes on their way to the cache. A damaged one is dropped, so the cache keeps the last good state for the repair.
struct DecryptingSink {
    sink: Arc<dyn Sink>,
    cipher: Arc<Cipher>,
}

impl DecryptingSink {
    fn open_object(&self, stored: Arc<Object>) -> Option<Arc<Object>> {
        let revision = stored.revision;
        match self.cipher.open_object(stored) {
            Ok(object) => return Some(object),
            Err(Unreadable::Damaged(key)) => {
                self.cipher.damaged.lock().objects.insert(key, revision);
            }
            Err(error) => self.cipher.fail(&error),
        }
        None
    }

    fn open_blob(&self, name: &Blob, stored: Bytes) -> Option<Bytes> {
        match (self.cipher.open_blob(name, stored), name) {
            (Ok(value), _) => return Some(value),
            (Err(Unreadable::Damaged(_)), Blob::State(name)) => {
                self.cipher.damaged.lock().states.push(Arc::clone(name));
            }
            (Err(error), _) => self.cipher.fail(&error),
        }
        None
    }
}

impl Sink for DecryptingSink {
    fn apply(&self, changes: Vec<Applied>) -> Vec<Arc<Object>> {
        let open = |change: Applied| match change {
            Applied::Put(object) => self.open_object(object).map(Applied::Put),
            Applied::Delete { .. } => Some(change),
        };
        self.sink
            .apply(changes.into_iter().filter_map(open).collect())
    }

    fn progress(&self, revision: Revision) {
        self.sink.progress(revision);
    }

    fn set_blob(&self, name: Blob, value: Option<Bytes>) {
        let Some(stored) = value else {
            return self.sink.set_blob(name, None);
        };
        if name == Blob::State(super::ALL_SEALED.into()) {
            self.cipher.require_sealed();
        }
        if let Some(value) = self.open_blob(&name, stored) {
            self.sink.set_blob(name, Some(value));
        }
    }

    fn replace(&self, objects: Vec<Arc<Object>>, blobs: Vec<(Blob, Bytes)>, revision: Revision) {
        let open = || {
            let mut opened_blobs = Vec::new();
            for (name, stored) in blobs {
                let value = self.cipher.open_blob(&name, stored)?;
                opened_blobs.push((name, value));
            }
            let objects = objects
                .into_iter()
                .map(|stored| self.cipher.open_object(stored));
            Ok::<_, Unreadable>((objects.collect::<Result<_, _>>()?, opened_blobs))
        };
        // The cache has missed changes, so it cannot repair anything.
        match open() {
            Ok((objects, blobs)) => self.sink.replace(objects, blobs, revision),
            Err(error) => self.cipher.fail(&error),
        }
    }

    fn snapshot(&self) -> Snapshot {
        self.sink.snapshot()
    }
}
