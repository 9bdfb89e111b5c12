//! After a commit that failed: a full disk, a fault of the disk. redb refuses everything from then on, and has to be opened
//! again, which checks every page and finds the failed commit made as a whole or not at all. What was acknowledged
//! before it is on disk either way.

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
    batch::Made,
    file::{self, Costs},
    open::{self, damaged, io_error, read_error},
    writer::{Reply, Request, Writer},
};
use crate::{
    OpenError, Revision,
    engine::{Blob, EngineError},
};

/// Before the file is opened again for the first time. It doubles until a commit succeeds.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(8);

/// Where the file is, and how it is opened.
pub(super) struct Home {
    pub path: PathBuf,
    pub cache_bytes: usize,
    pub costs: Arc<Costs>,
}

/// The file, open again.
struct Mended {
    database: Database,
    revision: Revision,
    floor: Revision,
    states: Vec<(Blob, Bytes)>,
}

impl Home {
    /// `acknowledged` is the revision of the last commit that succeeded, and `doubtful` what the one after it tried.
    fn open_again(
        &self,
        acknowledged: Revision,
        doubtful: Option<&Made>,
    ) -> Result<Mended, OpenError> {
        if self.costs.unsynced.load(Ordering::Relaxed) {
            file::write_again(&self.path).map_err(|source| io_error(&self.path, source))?;
            self.costs.unsynced.store(false, Ordering::Relaxed);
        }
        let opened = open::open_file(&self.path, self.cache_bytes, &self.costs)?;
        let expected = [Some(acknowledged), doubtful.map(|made| made.revision)];
        if !expected.contains(&Some(opened.revision)) {
            return Err(damaged(
                &self.path,
                format!(
                    "it stands at revision {}, and {acknowledged} was the last that this process wrote",
                    opened.revision
                ),
            ));
        }
        let states = || super::states(&opened.database.begin_read()?);
        let states = states().map_err(|error| read_error(&self.path, error))?;
        Ok(Mended {
            database: opened.database,
            revision: opened.revision,
            floor: opened.floor,
            states,
        })
    }
}

impl Writer {
    /// Opens the file again, as often as it takes. `false`: nobody waits for it any more, or it is not what it was.
    pub fn mend(
        &mut self,
        failure: &EngineError,
        doubtful: Option<Made>,
        closing: &mut Option<Reply<(), EngineError>>,
    ) -> bool {
        self.database = None;
        let mended = loop {
            thread::park_timeout(backoff::exponential(
                FIRST_PAUSE,
                LONGEST_PAUSE,
                self.recovery_attempts,
            ));
            self.recovery_attempts = self.recovery_attempts.saturating_add(1);
            loop {
                match self.requests.try_recv() {
                    Ok(Request::Close { reply }) => {
                        *closing = Some(reply);
                        return false;
                    }
                    Ok(request) => self.refuse(request, failure),
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return false,
                }
            }
            match self.home.open_again(self.revision, doubtful.as_ref()) {
                Ok(mended) => break mended,
                // Whoever makes a backup may still hold the file.
                Err(error @ (OpenError::Io { .. } | OpenError::Locked { .. })) => {
                    tracing::warn!(%error, "the store cannot be opened again yet");
                }
                Err(error) => {
                    tracing::error!(%error, "the store cannot go on");
                    *self.shared.failure.write() = Some(EngineError::failed(error));
                    return false;
                }
            }
        };
        if let Some(sink) = &*self.shared.sink.read() {
            if let Some(made) = doubtful
                && made.revision == mended.revision
                && !made.changes.is_empty()
            {
                sink.apply(made.changes);
            }
            for (name, value) in mended.states {
                sink.set_blob(name, Some(value));
            }
        }
        self.revision = mended.revision;
        self.floor = mended.floor.0;
        let database = Arc::new(mended.database);
        *self.shared.database.write() = Arc::downgrade(&database);
        self.database = Some(database);
        *self.shared.failure.write() = None;
        tracing::info!("the store is open again and takes writes");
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

    /// A store on a disk that fails to sync as often as the number says.
    async fn open(dir: &Path) -> (Store, Arc<Costs>) {
        let options = StoreOptions::without_attributes();
        let engine = EmbeddedEngine::open(dir, &options).await.unwrap();
        let costs = Arc::clone(&engine.costs);
        let store = Store::over(Box::new(engine), &options).await.unwrap();
        (store, costs)
    }

    async fn well(store: &Store) {
        let well = async {
            while store.failure().is_some() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let waited = tokio::time::timeout(Duration::from_secs(30), well).await;
        waited.expect("the store is open again");
    }

    /// Regression: one commit that failed ended all writes until the process was started anew.
    #[tokio::test]
    async fn a_failed_commit_is_seen_as_it_came_out_and_others_follow() {
        let dir = tempfile::tempdir().unwrap();
        let (store, costs) = open(dir.path()).await;
        create(&store, "before").await.unwrap();
        let (_, mut watch) = store.list_and_watch(&crate::Scope::all(Resource::new("", "things")));

        // All of it was written when the sync failed: it is there after all, and told like any other.
        costs.syncs_that_fail.store(1, Ordering::Relaxed);
        create(&store, "doubtful").await.unwrap_err();
        create(&store, "refused").await.unwrap_err();
        assert!(store.get(&key("doubtful")).is_none());
        well(&store).await;
        create(&store, "after").await.unwrap();
        for name in ["doubtful", "after"] {
            let event = watch.next().await.unwrap().unwrap();
            assert_eq!(event.object.key, key(name));
        }

        costs.syncs_that_fail.store(1, Ordering::Relaxed);
        let state = Bytes::from_static(b"kept");
        store.set_state("state", state.clone()).await.unwrap_err();
        well(&store).await;
        assert_eq!(store.state("state"), Some(state.clone()));

        let revision = store.revision();
        store.close().await.unwrap();
        let (store, _) = open(dir.path()).await;
        assert_eq!(
            (store.revision(), store.state("state")),
            (revision, Some(state))
        );
        let there =
            ["before", "doubtful", "refused", "after"].map(|name| store.get(&key(name)).is_some());
        assert_eq!(there, [true, true, false, true]);
    }

    #[tokio::test]
    async fn a_store_that_waits_for_its_disk_closes_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let (store, costs) = open(dir.path()).await;
        costs.syncs_that_fail.store(u64::MAX, Ordering::Relaxed);
        create(&store, "a").await.unwrap_err();
        let closed = tokio::time::timeout(Duration::from_millis(900), store.close()).await;
        closed.expect("at once").unwrap();
    }

    /// Whoever runs the store has to end then, for only a new start can tell what is the matter.
    #[tokio::test]
    async fn a_file_that_is_not_what_it_was_ends_the_store() {
        let dir = tempfile::tempdir().unwrap();
        let (store, costs) = open(dir.path()).await;
        create(&store, "a").await.unwrap();
        let copy = dir.path().join("copy");
        std::fs::copy(dir.path().join(open::FILE_NAME), &copy).unwrap();
        create(&store, "b").await.unwrap();
        create(&store, "c").await.unwrap();
        costs.syncs_that_fail.store(1, Ordering::Relaxed);
        create(&store, "d").await.unwrap_err();
        std::fs::rename(copy, dir.path().join(open::FILE_NAME)).unwrap();
        let ended = tokio::time::timeout(Duration::from_secs(30), store.ended()).await;
        let why = ended.expect("an end").to_string();
        assert!(
            why.contains("was the last that this process wrote"),
            "{why}"
        );
        create(&store, "e").await.unwrap_err();
    }
}
