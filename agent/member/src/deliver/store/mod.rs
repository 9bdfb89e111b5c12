//! Keeps the Works of one cluster, so that the agent's memory needs only an index of them and a restart needs no control plane.
//!
//! | Record | Content |
//! |---|---|
//! | `head/NAME` | The [`Head`] of a Work. A report of its status rewrites only this. |
//! | `workload/NAME` | Its `spec.workload`, deflated. |
//! | `unreported/NAME` | The statuses of its jobs, while the control plane has not taken them. |
//! | `cluster` | The Cluster without its status. It says whether the agent is paused. |
//! | `seen` | The part of the agent's [`Memory`] that the other records are as new as. |
//!
//! 1. A Work is on disk before the agent acts on it. Otherwise a restart could undo the change.
//! 2. The records are *current* if no replica has acted on anything later. Only then are they enforced without the control plane.
//! 3. Records that are not current still save downloads, because the control plane confirms each by its digest.

mod records;
#[cfg(test)]
mod tests;

use std::{io::Read as _, sync::Arc};

use evenkeel_shared::{
    cluster::Cluster,
    witness::Memory,
    work::{ManifestStatus, Work},
};
use flate2::{
    Compression,
    bufread::{DeflateDecoder, DeflateEncoder},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use self::records::Records;
pub use self::records::{Change, Disk, DiskError};

const HEAD: &str = "head/";
const WORKLOAD: &str = "workload/";
const UNREPORTED: &str = "unreported/";
const CLUSTER: &str = "cluster";
const SEEN: &str = "seen";

/// All of a stored Work but its workload.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Head {
    /// The Work with an empty workload.
    pub work: Work,
    /// The control plane's digest of the whole Work. It is empty between a write of the agent and its echo.
    pub digest: String,
    pub workload_digest: String,
    pub workload_bytes: usize,
    /// Whether this must not be enforced, because the control plane has another version that may be a hold or a deletion.
    pub is_outdated: bool,
}

#[derive(PartialEq, Serialize, Deserialize)]
struct Unreported {
    uid: String,
    statuses: Vec<ManifestStatus>,
}

#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
struct Seen {
    store: String,
    works: u64,
    cluster: u64,
}

/// The Works of one cluster. Clones share them. The default keeps them in memory.
#[derive(Clone, Default)]
pub struct WorkStore {
    records: Arc<Records>,
    /// The record `seen`, while the records are current.
    current: Arc<Mutex<Option<Seen>>>,
}

impl WorkStore {
    pub fn on(disk: Arc<dyn Disk>) -> Self {
        Self {
            records: Arc::new(Records::on(disk)),
            current: Arc::default(),
        }
    }

    fn read<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        serde_json::from_slice(&self.records.get(key)?).ok()
    }

    fn write(&self, key: String, value: &impl Serialize) {
        let json = serde_json::to_vec(value).expect("a record has only string keys");
        self.records.put(key, Some(json.into()));
    }

    /// Finds out whether the records are current, by the memory that all replicas share.
    pub fn compare_with(&self, memory: &Memory) {
        let covers = |seen: &Seen| {
            seen.store == memory.store
                && seen.works >= memory.works
                && seen.cluster >= memory.cluster
        };
        let seen = self.read(SEEN);
        if seen.as_ref().is_some_and(|seen| !covers(seen)) {
            tracing::debug!(
                "the stored Works are older than the agent's memory, so they wait for the control plane"
            );
        }
        *self.current.lock() = seen.filter(covers);
    }

    /// Returns whether the Works may be enforced without the control plane.
    pub fn is_current(&self) -> bool {
        self.current.lock().is_some() && !self.records.is_lost()
    }

    /// Records that a complete list has confirmed each Work, or marked it as outdated.
    pub(crate) fn set_current(&self, memory: &Memory) {
        self.current.lock().get_or_insert_default();
        self.remember(memory);
    }

    /// Keeps current records current. It must be written before the memory is, or a crash in between would cost them that.
    pub fn remember(&self, memory: &Memory) {
        let seen = Seen {
            store: memory.store.clone(),
            works: memory.works,
            cluster: memory.cluster,
        };
        if let Some(current) = &mut *self.current.lock()
            && *current != seen
        {
            self.write(SEEN.to_owned(), &seen);
            *current = seen;
        }
    }

    /// Returns the Cluster as the agent last obeyed it, if the records are current.
    pub fn last_cluster(&self) -> Option<Cluster> {
        if !self.is_current() {
            return None;
        }
        self.read(CLUSTER)
    }

    /// Stores a Cluster, unless only its status has changed.
    pub(crate) fn put_cluster(&self, cluster: &Cluster) {
        let is_known = self.read(CLUSTER).is_some_and(|known: Cluster| {
            known.metadata.uid == cluster.metadata.uid
                && known.metadata.annotations == cluster.metadata.annotations
                && known.spec == cluster.spec
        });
        if is_known {
            return;
        }
        let mut kept = Cluster::new(cluster.name(), cluster.spec.clone());
        kept.metadata.clone_from(&cluster.metadata);
        kept.metadata.managed_fields = None;
        self.write(CLUSTER.to_owned(), &kept);
    }

    /// Deletes all records, because the Works are no longer this agent's to enforce.
    pub async fn clear(&self) {
        *self.current.lock() = None;
        for key in self.records.keys("") {
            self.records.put(key, None);
        }
        self.flush().await;
    }

    pub(crate) fn names(&self) -> Vec<String> {
        let mut names = self.records.keys(HEAD);
        for key in &mut names {
            key.drain(..HEAD.len());
        }
        names
    }

    pub(crate) fn head(&self, name: &str) -> Option<Head> {
        self.read(&format!("{HEAD}{name}"))
    }

    pub(crate) fn work(&self, name: &str) -> Option<Work> {
        let mut work = self.head(name)?.work;
        let packed = self.records.get(&format!("{WORKLOAD}{name}"))?;
        let mut json = Vec::new();
        DeflateDecoder::new(&packed[..])
            .read_to_end(&mut json)
            .ok()?;
        work.spec.workload = serde_json::from_slice(&json)
            .inspect_err(
                |error| tracing::warn!(work = name, %error, "failed to decode the workload of a Work"),
            )
            .ok()?;
        Some(work)
    }

    /// Stores a head whose workload is stored already.
    pub(crate) fn put_head(&self, head: &Head) {
        self.write(format!("{HEAD}{}", head.work.name()), head);
    }

    pub(crate) fn put(&self, head: &Head, workload: &str) {
        let mut packed = Vec::new();
        DeflateEncoder::new(workload.as_bytes(), Compression::fast())
            .read_to_end(&mut packed)
            .expect("reading from memory cannot fail");
        packed.shrink_to_fit();
        self.records.put(
            format!("{WORKLOAD}{}", head.work.name()),
            Some(packed.into()),
        );
        self.put_head(head);
    }

    pub(crate) fn remove(&self, name: &str) {
        self.records.put(format!("{HEAD}{name}"), None);
        self.records.put(format!("{WORKLOAD}{name}"), None);
        self.put_unreported(name, "", Vec::new());
    }

    /// Returns what the agent has seen of the jobs of a Work, and has failed to report.
    pub(crate) fn unreported(&self, work: &Work) -> Vec<ManifestStatus> {
        let stored = self.read::<Unreported>(&format!("{UNREPORTED}{}", work.name()));
        stored
            .filter(|stored| Some(&stored.uid) == work.metadata.uid.as_ref())
            .map_or_default(|stored| stored.statuses)
    }

    pub(crate) fn put_unreported(&self, name: &str, uid: &str, statuses: Vec<ManifestStatus>) {
        let key = format!("{UNREPORTED}{name}");
        let stored = self.read::<Unreported>(&key);
        let next = Unreported {
            uid: uid.to_owned(),
            statuses,
        };
        if next.statuses.is_empty() {
            if stored.is_some() {
                self.records.put(key, None);
            }
        } else if stored.as_ref() != Some(&next) {
            self.write(key, &next);
        }
    }

    /// Waits until all changes are on disk.
    pub async fn flush(&self) {
        self.records.flush().await;
    }

    /// Waits until a Work is on disk.
    pub(crate) async fn flush_work(&self, name: &str) {
        if self.records.is_unwritten(&format!("{HEAD}{name}")) {
            self.flush().await;
        }
    }

    /// Returns whether the disk lags so far behind that no further Work should be taken in.
    pub(crate) fn is_congested(&self) -> bool {
        self.records.is_congested()
    }

    /// Writes changes soon after they are made, until the task is aborted.
    pub(crate) async fn keep_written(self) {
        self.records.keep_written().await;
    }

    /// Waits until the disk has failed. The store is then empty, and goes on in memory.
    pub(crate) async fn lost(&self) {
        self.records.lost().await;
        *self.current.lock() = None;
        self.records.accept_loss();
    }
}
