//! Loads all objects. One thread reads the log, while others decode what it has read.

use std::{num::NonZero, sync::Arc};

use futures::{Stream, StreamExt as _, stream};
use redb::{Database, ReadableDatabase as _};
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_blocking,
};

use super::{
    read::{self, Chunk},
    writer::{LoadedIndex, Shared},
};
use crate::{
    Revision, StoreOptions,
    encryption::EncryptionKey,
    engine::{EngineError, Page},
};

/// The most threads that decode. One task puts their objects into the cache, and more would only wait for it.
const MAX_DECODERS: usize = 4;

/// A chunk and the revision of its snapshot.
type Undecoded = (Chunk, Revision);

fn read_log(
    database: Arc<Database>,
    key: &EncryptionKey,
    shared: &Shared,
    chunks: &mpsc::Sender<Undecoded>,
) -> Result<Undecoded, redb::Error> {
    let snapshot = database.begin_read()?;
    let revision = read::meta(&snapshot)?.revision;
    let (last, index) = read::chunks(&snapshot, Some(key), |chunk| {
        let sent = chunks.blocking_send((chunk, revision));
        sent.map_err(|_| redb::Error::DatabaseClosed)
    })?;
    // The file must be free when the caller has the last page and closes the store.
    drop((snapshot, database));
    let mut loaded = shared.loaded_index.lock();
    if matches!(*loaded, LoadedIndex::Wanted) {
        *loaded = LoadedIndex::Ready(index);
    }
    Ok((last, revision))
}

pub(super) fn pages(
    database: Arc<Database>,
    key: Arc<EncryptionKey>,
    shared: Arc<Shared>,
    options: StoreOptions,
) -> impl Stream<Item = Result<Page, EngineError>> {
    let (sender, mut receiver) = mpsc::channel(1);
    let (result, reader) = oneshot::channel();
    // The reader waits for the decoders, so it must not take a thread of their pool.
    let thread = std::thread::Builder::new().name("store-reader".into());
    let started = thread.spawn(move || {
        result
            .send(read_log(database, &key, &shared, &sender))
            .is_ok()
    });
    let last = async {
        started.map_err(EngineError::failed)?;
        let read = reader.await.map_err(EngineError::failed)?;
        read.map_err(EngineError::failed)
    };
    let decode = move |chunk: Result<Undecoded, EngineError>| {
        let options = options.clone();
        async move {
            let (chunk, revision) = chunk?;
            let decoded = spawn_blocking(move || read::decode(chunk, &options)).await;
            Ok(Page {
                objects: (decoded.map_err(EngineError::failed)?).map_err(EngineError::failed)?,
                revision,
            })
        }
    };
    let decoders = std::thread::available_parallelism().map_or(1, NonZero::get);
    stream::poll_fn(move |context| receiver.poll_recv(context))
        .map(Ok)
        .chain(stream::once(last))
        .map(decode)
        .buffered(decoders.clamp(2, MAX_DECODERS))
}
