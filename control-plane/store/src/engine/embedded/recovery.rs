//! Recovery after a failed commit, for example on a full or faulty disk. redb rejects all operations from then on until it
//! is reopened. Reopening verifies every page and finds the failed commit either fully applied or absent. Earlier acknowledged
//! commits are on disk in both cases.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    thread,
    time::Duration,
};

use bytes::Bytes;
use evenkeel_shared::backoff;
use redb::{Database, ReadableDatabase as _};
use tokio::sync::mpsc::error::TryRecvError;

use super::{
    batch::ChangeSet,
    file::{self, IoStats},
    log::Namesakes,
    open::{self, damaged_error, io_error, read_error},
    read,
    writer::{Reply, Request, Writer},
};
use crate::{
    OpenError, Revision,
    engine::{Blob, EngineError},
};

/// The backoff before the first attempt to reopen the file. It doubles until a commit succeeds.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(8);

/// The path and settings needed to reopen the store file.
pub(super) struct FileConfig {
    pub path: PathBuf,
    pub cache_bytes: usize,
    pub io_stats: Arc<IoStats>,
}

/// The reopened database and the state read from it.
struct Reopened {
    database: Database,
    revision: Revision,
    floor: Revision,
    states: Vec<(Blob, Bytes)>,
}

impl FileConfig {
    /// Reopens the file. Its revision must be `acknowledged` (the last successful commit) or that of the `in_doubt` commit.
    fn reopen(
        &self,
        acknowledged: Revision,
        in_doubt: Option<&ChangeSet>,
    ) -> Result<Reopened, OpenError> {
        if self.io_stats.fsync_failed.load(Ordering::Relaxed) {
            file::rewrite_in_place(&self.path).map_err(|source| io_error(&self.path, source))?;
            self.io_stats.fsync_failed.store(false, Ordering::Relaxed);
        }
        let opened = open::open_file(&self.path, self.cache_bytes, &self.io_stats)?;
        let expected = [
            Some(acknowledged),
            in_doubt.map(|change_set| change_set.revision),
        ];
        if !expected.contains(&Some(opened.meta.revision)) {
            return Err(damaged_error(
                &self.path,
                format!(
                    "the file is at revision {}, but this process last committed revision {acknowledged}",
                    opened.meta.revision
                ),
            ));
        }
        let states = || read::states(&opened.database.begin_read()?);
        let states = states().map_err(|error| read_error(&self.path, error))?;
        Ok(Reopened {
            database: opened.database,
            revision: opened.meta.revision,
            floor: opened.meta.floor,
            states,
        })
    }
}

impl Writer {
    /// Retries reopening the file with backoff. Returns `false` if the store is closing or the file is unusable.
    pub(super) fn recover(
        &mut self,
        failure: &EngineError,
        in_doubt: Option<ChangeSet>,
        closing: &mut Option<Reply<(), EngineError>>,
    ) -> bool {
        self.database = None;
        // The positions of the failed commit are used again, perhaps for deltas, which must not become bases.
        (self.index, self.namesakes) = (None, Namesakes::default());
        let reopened = loop {
            thread::park_timeout(backoff::exponential(
                INITIAL_BACKOFF,
                MAX_BACKOFF,
                self.recovery_attempts,
            ));
            self.recovery_attempts = self.recovery_attempts.saturating_add(1);
            loop {
                match self.requests.try_recv() {
                    Ok(Request::Close { reply }) => {
                        *closing = Some(reply);
                        return false;
                    }
                    Ok(request) => self.reject(request, failure),
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return false,
                }
            }
            match self.file_config.reopen(self.revision, in_doubt.as_ref()) {
                Ok(reopened) => break reopened,
                // A running backup may still hold the file lock.
                Err(error @ (OpenError::Io { .. } | OpenError::Locked { .. })) => {
                    tracing::warn!(%error, "failed to reopen the store; retrying");
                }
                Err(error) => {
                    tracing::error!(%error, "failed to reopen the store; the error is permanent");
                    *self.shared.failure.write() = Some(EngineError::failed(error));
                    return false;
                }
            }
        };
        if let Some(sink) = &*self.shared.sink.read() {
            if let Some(change_set) = in_doubt
                && change_set.revision == reopened.revision
                && !change_set.changes.is_empty()
            {
                sink.apply(change_set.changes);
            }
            for (name, value) in reopened.states {
                sink.set_blob(name, Some(value));
            }
        }
        self.revision = reopened.revision;
        self.floor = reopened.floor.0;
        let database = Arc::new(reopened.database);
        *self.shared.database.write() = Arc::downgrade(&database);
        self.database = Some(database);
        *self.shared.failure.write() = None;
        tracing::info!("store reopened and accepting writes");
        true
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{super::EmbeddedEngine, *};
    use crate::{
        Body, Change, CommitError, Key, Precondition, Resource, Store, StoreOptions, Write,
    };

    fn key(name: &str) -> Key {
        Key::new(Resource::new("", "things"), Some("n"), name)
    }

    async fn create(store: &Store, name: &str) -> Result<(), CommitError> {
        let json = br#"{"metadata":{}}"#;
        let write = Write {
            key: key(name),
            precondition: Precondition::Absent,
            change: Change::Put(Body {
                json: json.to_vec(),
                version_at: 13,
                attributes: crate::Attributes::default(),
            }),
        };
        store.commit(vec![write]).await.map(drop)
    }

    /// Opens a store and returns it with the handle that injects fsync failures.
    async fn open(dir: &Path) -> (Store, Arc<IoStats>) {
        let options = StoreOptions::without_attributes();
        let engine = EmbeddedEngine::open(dir, &options).await.unwrap();
        let io_stats = Arc::clone(&engine.io_stats);
        let store = Store::from_engine(Box::new(engine), &options)
            .await
            .unwrap();
        (store, io_stats)
    }

    async fn until_healthy(store: &Store) {
        let until_healthy = async {
            while store.failure().is_some() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let waited = tokio::time::timeout(Duration::from_secs(30), until_healthy).await;
        waited.expect("the store recovers");
    }

    /// Writes must resume after a failed commit without a restart of the process.
    #[tokio::test]
    async fn recovery_publishes_an_in_doubt_commit_and_resumes_writes() {
        let dir = tempfile::tempdir().unwrap();
        let (store, io_stats) = open(dir.path()).await;
        create(&store, "before").await.unwrap();
        let (_, mut watch) = store.list_and_watch(&crate::Scope::all(Resource::new("", "things")));

        // The data was fully written before the fsync failed, so recovery finds the commit and publishes its event.
        io_stats.syncs_that_fail.store(1, Ordering::Relaxed);
        create(&store, "doubtful").await.unwrap_err();
        create(&store, "refused").await.unwrap_err();
        assert!(store.get(&key("doubtful")).is_none());
        until_healthy(&store).await;
        create(&store, "after").await.unwrap();
        for name in ["doubtful", "after"] {
            let event = watch.next().await.unwrap().unwrap();
            assert_eq!(event.object.key, key(name));
        }

        io_stats.syncs_that_fail.store(1, Ordering::Relaxed);
        let state = Bytes::from_static(b"kept");
        store.set_state("state", state.clone()).await.unwrap_err();
        until_healthy(&store).await;
        assert_eq!(store.state("state"), Some(state.clone()));

        let revision = store.revision();
        store.close().await.unwrap();
        let (store, _) = open(dir.path()).await;
        assert_eq!(
            (store.revision(), store.state("state")),
            (revision, Some(state))
        );
        let exists =
            ["before", "doubtful", "refused", "after"].map(|name| store.get(&key(name)).is_some());
        assert_eq!(exists, [true, true, false, true]);
    }

    #[tokio::test]
    async fn close_interrupts_the_recovery_backoff() {
        let dir = tempfile::tempdir().unwrap();
        let (store, io_stats) = open(dir.path()).await;
        io_stats.syncs_that_fail.store(u64::MAX, Ordering::Relaxed);
        create(&store, "a").await.unwrap_err();
        let closed = tokio::time::timeout(Duration::from_millis(900), store.close()).await;
        closed
            .expect("close does not wait for the recovery backoff")
            .unwrap();
    }

    /// If the file was replaced, the process must exit, because only a fresh start can diagnose the file.
    #[tokio::test]
    async fn a_replaced_file_fails_the_store_permanently() {
        let dir = tempfile::tempdir().unwrap();
        let (store, io_stats) = open(dir.path()).await;
        create(&store, "a").await.unwrap();
        let copy = dir.path().join("copy");
        std::fs::copy(dir.path().join(open::FILE_NAME), &copy).unwrap();
        create(&store, "b").await.unwrap();
        create(&store, "c").await.unwrap();
        io_stats.syncs_that_fail.store(1, Ordering::Relaxed);
        create(&store, "d").await.unwrap_err();
        std::fs::rename(copy, dir.path().join(open::FILE_NAME)).unwrap();
        let ended = tokio::time::timeout(Duration::from_secs(30), store.ended()).await;
        let why = ended.expect("the store fails permanently").to_string();
        assert!(
            why.contains("this process last committed revision"),
            "{why}"
        );
        create(&store, "e").await.unwrap_err();
    }
}
