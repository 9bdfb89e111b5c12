//! Recovery after a failed commit, for example on a full or faulty disk. redb rejects all operations from then on until it
//! is reopened. Reopening verifies every page and finds the failed commit either fully applied or absent. Earlier acknowledged
//! commits are on disk in both cases. A file that turns out to be damaged is written anew from memory.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    thread,
    time::Duration,
};

use evenkeel_shared::backoff;
use redb::ReadableDatabase as _;
use tokio::sync::mpsc::error::TryRecvError;

use super::{
    batch::ChangeSet,
    file::{self, IoStats},
    open::{self, io_error, read_error},
    read,
    writer::{Reply, Request, Writer},
};
use crate::{Keyring, OpenError, Revision, engine::EngineError};

/// The backoff before the first attempt to reopen the file. It doubles until a commit succeeds.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(8);

/// The path and settings needed to reopen the store file.
pub(super) struct FileConfig {
    pub path: PathBuf,
    pub cache_bytes: usize,
    pub keyring: Keyring,
    pub io_stats: Arc<IoStats>,
}

/// The reason why the file is not open again.
#[derive(Debug, thiserror::Error)]
enum ReopenError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("{} has been replaced: it is at revision {found}, but this process last committed revision {acknowledged}", path.display())]
    Replaced {
        path: PathBuf,
        found: Revision,
        acknowledged: Revision,
    },
}

impl Writer {
    /// Reopens the file, and publishes the `in_doubt` commit if the file has it.
    fn reopen(&mut self, in_doubt: Option<&ChangeSet>) -> Result<(), ReopenError> {
        let FileConfig {
            path,
            cache_bytes,
            keyring,
            io_stats,
        } = &self.file_config;
        if io_stats.fsync_failed.load(Ordering::Relaxed) {
            file::rewrite_in_place(path).map_err(|source| io_error(path, source))?;
            io_stats.fsync_failed.store(false, Ordering::Relaxed);
        }
        let opened = open::open_file(path, *cache_bytes, keyring, io_stats)?;
        let found = opened.meta.revision;
        let committed = in_doubt.filter(|change_set| change_set.revision == found);
        if found != self.revision && committed.is_none() && Some(found) != self.epoch_in_doubt {
            return Err(ReopenError::Replaced {
                path: path.clone(),
                found,
                acknowledged: self.revision,
            });
        }
        let states = || read::states(&opened.database.begin_read()?, &self.key);
        let states = states().map_err(|error| read_error(path, error))?;
        if let Some(sink) = &*self.shared.sink.read() {
            if let Some(change_set) = committed {
                sink.apply(change_set.changes.clone());
            }
            for (name, value) in states {
                sink.set_blob(name, Some(value));
            }
            sink.progress(found);
        }
        self.adopt(opened);
        Ok(())
    }

    fn reopen_or_repair(&mut self, in_doubt: Option<&ChangeSet>) -> Result<(), ReopenError> {
        if !self.file.is_damaged() {
            match self.reopen(in_doubt) {
                Err(ReopenError::Open(OpenError::Damaged { .. })) => self.file.mark_damaged(),
                other => return other,
            }
        }
        Ok(self.repair()?)
    }

    /// Retries reopening the file with backoff. Returns `false` if the store is closing or the file is unusable.
    pub(super) fn recover(
        &mut self,
        failure: &EngineError,
        in_doubt: Option<&ChangeSet>,
        closing: &mut Option<Reply<(), EngineError>>,
    ) -> bool {
        self.close_file();
        loop {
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
            match self.reopen_or_repair(in_doubt) {
                Ok(()) => break,
                Err(error @ ReopenError::Open(OpenError::Io { .. } | OpenError::Locked { .. })) => {
                    tracing::warn!(%error, "failed to reopen the store; retrying");
                }
                Err(error) => {
                    tracing::error!(%error, "failed to reopen the store; the error is permanent");
                    *self.shared.failure.write() = Some(EngineError::failed(error));
                    return false;
                }
            }
        }
        *self.shared.failure.write() = None;
        tracing::info!("store reopened and accepting writes");
        true
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use bytes::Bytes;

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
        let protection = crate::store::Protection {
            keyring: Keyring::parse(&Keyring::derive_line(b"test")).unwrap(),
            ..Default::default()
        };
        let engine = EmbeddedEngine::open(dir, &options, &protection)
            .await
            .unwrap();
        let io_stats = Arc::clone(&engine.io_stats);
        let store = Store::load(Box::new(engine), &options, protection)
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
