//! Keyed records on a [`Disk`], with the changes that have yet to be written. Without a disk, all records stay among those.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The unwritten bytes from which further Works wait for the disk.
const MAX_UNWRITTEN_BYTES: usize = 1 << 20;
/// The least time between two writes that nothing waits for. Each costs flash storage an erase.
const WRITE_PERIOD: Duration = Duration::from_secs(1);

pub type DiskError = Box<dyn std::error::Error + Send + Sync>;
/// A key with its new value, or with `None` for a deletion.
pub type Change = (String, Option<Bytes>);

/// Storage that outlives the agent's process.
pub trait Disk: Send + Sync {
    fn read(&self, key: &str) -> Result<Option<Bytes>, DiskError>;

    fn keys(&self) -> Result<Vec<String>, DiskError>;

    /// Makes all of the changes durable, or none.
    fn write(&self, changes: Vec<Change>) -> BoxFuture<'static, Result<(), DiskError>>;

    /// Gives the storage up after a failure, so that the next start finds none of it.
    fn discard(&self);
}

#[derive(Default)]
struct State {
    disk: Option<Arc<dyn Disk>>,
    unwritten: BTreeMap<String, Option<Bytes>>,
    unwritten_bytes: usize,
    /// Whether the disk has failed, and the Work controller does not know it yet.
    is_lost: bool,
}

#[derive(Default)]
pub(super) struct Records {
    state: Mutex<State>,
    /// Keeps the writes in order.
    writing: tokio::sync::Mutex<()>,
    changed: Notify,
    failed: Notify,
}

impl Records {
    pub(super) fn on(disk: Arc<dyn Disk>) -> Self {
        let records = Self::default();
        records.state.lock().disk = Some(disk);
        records
    }

    /// Drops all records, because the unwritten ones make no sense without the others.
    fn fail(&self, state: &mut State, error: &DiskError) {
        let Some(disk) = state.disk.take() else {
            return;
        };
        tracing::warn!(%error, "failed to use the stored Works; listing them again, and keeping them in memory until the next start");
        disk.discard();
        *state = State {
            is_lost: true,
            ..State::default()
        };
        self.failed.notify_one();
    }

    pub(super) fn get(&self, key: &str) -> Option<Bytes> {
        let mut state = self.state.lock();
        if let Some(value) = state.unwritten.get(key) {
            return value.clone();
        }
        let read = state.disk.as_ref()?.read(key);
        read.inspect_err(|error| self.fail(&mut state, error))
            .ok()?
    }

    pub(super) fn keys(&self, prefix: &str) -> Vec<String> {
        let mut state = self.state.lock();
        let stored = state
            .disk
            .as_ref()
            .map_or(Ok(Vec::new()), |disk| disk.keys());
        let stored = stored.inspect_err(|error| self.fail(&mut state, error));
        let mut keys = BTreeSet::from_iter(stored.unwrap_or_default());
        for (key, value) in &state.unwritten {
            if value.is_some() {
                keys.insert(key.clone());
            } else {
                keys.remove(key);
            }
        }
        keys.into_iter()
            .filter(|key| key.starts_with(prefix))
            .collect()
    }

    pub(super) fn put(&self, key: String, value: Option<Bytes>) {
        let mut state = self.state.lock();
        if state.disk.is_none() && value.is_none() {
            state.unwritten.remove(&key);
            return;
        }
        state.unwritten_bytes += value.as_ref().map_or(0, Bytes::len);
        state.unwritten.insert(key, value);
        self.changed.notify_one();
    }

    pub(super) fn is_unwritten(&self, key: &str) -> bool {
        self.state.lock().unwritten.contains_key(key)
    }

    pub(super) fn is_congested(&self) -> bool {
        let state = self.state.lock();
        state.disk.is_some() && state.unwritten_bytes > MAX_UNWRITTEN_BYTES
    }

    pub(super) async fn flush(self: &Arc<Self>) {
        if self.state.lock().disk.is_none() {
            return;
        }
        // A write that its caller has given up must still end before the next begins.
        let records = Arc::clone(self);
        let _ = tokio::spawn(async move { records.write_changes().await }).await;
    }

    async fn write_changes(&self) {
        let _writing = self.writing.lock().await;
        let changes = Vec::from_iter(self.state.lock().unwritten.clone());
        let disk = self.state.lock().disk.clone();
        let Some(disk) = disk else {
            return;
        };
        if changes.is_empty() {
            return;
        }
        let written = disk.write(changes.clone()).await;
        let mut state = self.state.lock();
        if let Err(error) = written {
            return self.fail(&mut state, &error);
        }
        // A read may have failed meanwhile.
        if state.disk.is_none() {
            return;
        }
        for (key, value) in changes {
            if state.unwritten.get(&key) == Some(&value) {
                state.unwritten.remove(&key);
            }
        }
        state.unwritten_bytes = state.unwritten.values().flatten().map(Bytes::len).sum();
    }

    pub(super) async fn keep_written(self: &Arc<Self>) {
        loop {
            self.changed.notified().await;
            self.flush().await;
            tokio::time::sleep(WRITE_PERIOD).await;
        }
    }

    pub(super) fn is_lost(&self) -> bool {
        self.state.lock().is_lost
    }

    pub(super) async fn lost(&self) {
        while !self.is_lost() {
            self.failed.notified().await;
        }
    }

    /// Starts afresh. A head that was stored since the failure may lack its spec.
    pub(super) fn accept_loss(&self) {
        *self.state.lock() = State::default();
    }
}
