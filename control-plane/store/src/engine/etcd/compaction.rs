//! Compaction of etcd by age and by bytes written. etcd keeps every version of every object until it is compacted, and rejects
//! writes at its 2 GiB quota. A few thousand busy agents write that much in under ten minutes, so a timer alone is not enough.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{
    client,
    client::{Client, engine_error},
    proto,
    proto::HeaderResponse,
};
use crate::Revision;

/// The amount of history that etcd keeps. The limit that is reached first triggers a compaction; up to twice as much is stored.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// The age limit. Zero keeps only the latest revision. Default 5 min.
    pub time: Duration,
    /// The limit on bytes of values written under the prefix. Default 128 MiB.
    pub bytes: usize,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            time: Duration::from_mins(5),
            bytes: 128 << 20,
        }
    }
}

/// Compacts etcd up to the revision that was the latest at the previous compaction.
pub struct Compactor {
    client: Arc<Client>,
    retention: Retention,
    /// The revision to compact to next, and the time at which it was recorded.
    next_target: (Option<Revision>, Instant),
    /// The bytes written since then.
    bytes: usize,
    task: Option<AbortOnDropHandle<()>>,
}

impl Compactor {
    pub fn new(client: Arc<Client>, retention: Retention) -> Self {
        Self {
            client,
            retention,
            next_target: (None, Instant::now()),
            bytes: 0,
            task: None,
        }
    }

    /// Records bytes written by any replica, and compacts if the byte limit is reached.
    pub fn record_write(&mut self, bytes: usize, newest: Revision) {
        self.bytes += bytes;
        if self.bytes >= self.retention.bytes {
            self.compact(newest);
        }
    }

    /// Compacts if the age limit is reached.
    pub fn tick(&mut self, newest: Revision) {
        if self.retention.time.is_zero() {
            self.next_target.0 = Some(newest);
        }
        if self.next_target.0.is_none() || self.next_target.1.elapsed() >= self.retention.time {
            self.compact(newest);
        }
    }

    fn compact(&mut self, newest: Revision) {
        self.bytes = 0;
        let next_target = (Some(newest), Instant::now());
        let (Some(revision), _) = std::mem::replace(&mut self.next_target, next_target) else {
            return;
        };
        let client = Arc::clone(&self.client);
        let task = tokio::spawn(async move {
            let request = proto::CompactRequest {
                revision: proto::to_etcd_revision(revision),
            };
            let result: Result<HeaderResponse, _> = client.call(proto::COMPACT, request).await;
            match result {
                // Another replica has already compacted this revision.
                Err(status) if client::is_compacted(&status) => {}
                Err(status) => {
                    tracing::warn!(error = %engine_error(&status), "failed to compact etcd");
                }
                Ok(_) => tracing::debug!(%revision, "etcd compacted"),
            }
        });
        self.task = Some(AbortOnDropHandle::new(task));
    }
}
