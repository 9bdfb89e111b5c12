//! An engine that encrypts what it passes to another engine, and decrypts what comes back. The watch cache holds plain text.

use std::{path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::{BoxFuture, FutureExt as _},
    stream::BoxStream,
};

use super::cipher::Cipher;
use crate::{
    Change, Fence, Leadership, Object, Revision, Write,
    engine::{
        Applied, Blob, Counters, Engine, EngineError, History, Page, RangeQuery, Sink,
        TransactError,
    },
};

pub(crate) struct EncryptingEngine {
    pub inner: Box<dyn Engine>,
    pub cipher: Arc<Cipher>,
}

fn open_objects(
    cipher: &Cipher,
    stored: Vec<Arc<Object>>,
) -> Result<Vec<Arc<Object>>, EngineError> {
    stored
        .into_iter()
        .map(|object| cipher.observe_object(object))
        .collect()
}

fn open_blobs(
    cipher: &Cipher,
    stored: Vec<(Blob, Bytes)>,
) -> Result<Vec<(Blob, Bytes)>, EngineError> {
    let open = |(name, value)| cipher.observe_blob(&name, value).map(|value| (name, value));
    stored.into_iter().map(open).collect()
}

impl Engine for EncryptingEngine {
    fn range(&self, query: RangeQuery) -> BoxFuture<'_, Result<Page, EngineError>> {
        Box::pin(async move {
            let mut page = self.inner.range(query).await?;
            page.objects = open_objects(&self.cipher, page.objects)?;
            Ok(page)
        })
    }

    fn load(&self) -> BoxStream<'_, Result<Page, EngineError>> {
        let open = |page: Result<Page, EngineError>| {
            let mut page = page?;
            page.objects = open_objects(&self.cipher, page.objects)?;
            Ok(page)
        };
        self.inner.load().map(open).boxed()
    }

    /// Discards the history up to the last deleted object whose key is gone, so that only live objects need an old key.
    fn history(&self) -> BoxFuture<'_, Result<History, EngineError>> {
        Box::pin(async move {
            let mut history = self.inner.history().await?;
            history.blobs = open_blobs(&self.cipher, history.blobs)?;
            for stored in std::mem::take(&mut history.deletions) {
                let revision = stored.revision;
                if let Ok((object, _)) = self.cipher.open_object(stored) {
                    history.deletions.push(object);
                } else {
                    history.deletions.clear();
                    history.floor = revision;
                }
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
                Change::Put(body) => Change::Put(self.cipher.seal_body(&write.key, body)?),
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
        let seal = |object: Arc<Object>| {
            if !super::cipher::is_confidential(object.key.resource.as_str(), &object.json) {
                return Ok(object);
            }
            let body = self
                .cipher
                .seal_body(&object.key, object.without_revision())?;
            Ok(Arc::new(Object::assemble(
                object.key.clone(),
                body,
                object.revision,
                object.created,
            )))
        };
        let sealed: Result<Vec<_>, EngineError> = objects.into_iter().map(seal).collect();
        Box::pin(async move { self.inner.checkpoint(sealed?).await })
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
                Blob::State(name) => self.cipher.seal_blob(name, value)?,
                Blob::Notice(_) => value,
            };
            self.inner
                .set_blob(name.clone(), stored.clone(), fence)
                .await?;
            // A shared engine has passed the blob to the sink.
            if !self.inner.is_shared() {
                self.cipher.observe_blob(&name, stored)?;
            }
            Ok(())
        })
    }

    fn settle(&self, name: Arc<str>, value: Bytes) -> BoxFuture<'_, Result<Bytes, EngineError>> {
        Box::pin(async move {
            let offered = self.cipher.seal_blob(&name, value)?;
            let stored = self.inner.settle(Arc::clone(&name), offered).await?;
            self.cipher.observe_blob(&Blob::State(name), stored)
        })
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

    fn backup(&self, to: PathBuf) -> BoxFuture<'_, Result<Revision, EngineError>> {
        self.inner.backup(to)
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

/// Decrypts changes on their way to the cache. A change that cannot be decrypted is dropped, and ends the store.
struct DecryptingSink {
    sink: Arc<dyn Sink>,
    cipher: Arc<Cipher>,
}

impl Sink for DecryptingSink {
    fn apply(&self, changes: Vec<Applied>) -> Vec<Arc<Object>> {
        let open = |change: Applied| match change {
            Applied::Put(object) => self.cipher.observe_object(object).ok().map(Applied::Put),
            Applied::Delete { ref key, .. } => {
                self.cipher.track(key, None);
                Some(change)
            }
        };
        self.sink
            .apply(changes.into_iter().filter_map(open).collect())
    }

    fn progress(&self, revision: Revision) {
        self.sink.progress(revision);
    }

    fn set_blob(&self, name: Blob, value: Option<Bytes>) {
        if let Ok(value) = value
            .map(|value| self.cipher.observe_blob(&name, value))
            .transpose()
        {
            self.sink.set_blob(name, value);
        }
    }

    fn replace(&self, objects: Vec<Arc<Object>>, blobs: Vec<(Blob, Bytes)>, revision: Revision) {
        if let (Ok(blobs), Ok(objects)) = (
            open_blobs(&self.cipher, blobs),
            open_objects(&self.cipher, objects),
        ) {
            self.sink.replace(objects, blobs, revision);
        }
    }
}
