//! Compaction of etcd by age and by bytes written. etcd keeps every version of every object until it is compacted, and rejects
//! writes at its 2 GiB quota. A few thousand busy agents write that much in under ten minutes, so a timer alone is not enough.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status};

use super::{
    client::{Client, engine_error},
    proto,
    proto::HeaderResponse,
};
use crate::{Revision, engine::EngineError};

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
pub(crate) struct Compactor {
    client: Arc<Client>,
    retention: Retention,
    /// The revision to compact to next, and the time at which it was recorded.
    next_target: (Option<Revision>, Instant),
    /// The latest revision that has deleted nothing. Compacting at any other [can lose a deletion](super::version).
    newest_put: Option<Revision>,
    /// The bytes written since then.
    bytes: usize,
    task: Option<AbortOnDropHandle<()>>,
    failures: Arc<AtomicU64>,
}

impl Compactor {
    pub(super) fn new(client: Arc<Client>, retention: Retention, failures: Arc<AtomicU64>) -> Self {
        Self {
            client,
            retention,
            next_target: (None, Instant::now()),
            newest_put: None,
            bytes: 0,
            task: None,
            failures,
        }
    }

    /// Records bytes written by any replica, and compacts if the byte limit is reached.
    pub(super) fn record_write(&mut self, bytes: usize, newest_put: Option<Revision>) {
        self.newest_put = self.newest_put.max(newest_put);
        self.bytes += bytes;
        if self.bytes >= self.retention.bytes {
            self.compact();
        }
    }

    /// Compacts if the age limit is reached.
    pub(super) fn tick(&mut self) {
        if self.retention.time.is_zero() {
            self.next_target.0 = self.newest_put;
        }
        if self.next_target.0.is_none() || self.next_target.1.elapsed() >= self.retention.time {
            self.compact();
        }
    }

    fn compact(&mut self) {
        self.bytes = 0;
        let next_target = (self.newest_put, Instant::now());
        let (Some(revision), _) = std::mem::replace(&mut self.next_target, next_target) else {
            return;
        };
        let (client, failures) = (Arc::clone(&self.client), Arc::clone(&self.failures));
        let task = tokio::spawn(async move {
            request(&client, proto::to_etcd_revision(revision), &failures).await;
        });
        self.task = Some(AbortOnDropHandle::new(task));
    }
}

const NO_PERMISSION: &str = "etcd does not let this user compact, so its quota would fill and all writes would stop: grant the user the \
    root role, or run etcd with --auto-compaction-retention and set --etcd-compaction=off";

/// Fails if this client may not compact. It asks for a revision that does not exist yet.
pub(crate) async fn check_permission(client: &Client) -> Result<(), EngineError> {
    let request = proto::CompactRequest { revision: i64::MAX };
    match client
        .call::<_, HeaderResponse>(proto::COMPACT, request)
        .await
    {
        Err(status) if status.code() == Code::PermissionDenied => {
            Err(EngineError::failed(NO_PERMISSION))
        }
        _ => Ok(()),
    }
}

async fn request(client: &Client, revision: i64, failures: &AtomicU64) {
    let result: Result<HeaderResponse, Status> = client
        .call(proto::COMPACT, proto::CompactRequest { revision })
        .await;
    // A revision is out of range if another replica has compacted it, or if it is in the future.
    let Some(status) = result
        .err()
        .filter(|status| status.code() != Code::OutOfRange)
    else {
        return;
    };
    failures.fetch_add(1, Ordering::Relaxed);
    if status.code() == Code::PermissionDenied {
        tracing::error!("{NO_PERMISSION}");
    } else {
        tracing::warn!(error = %engine_error(&status), "failed to compact etcd");
    }
}
