//! When etcd is told to forget. It keeps every state of every object until then, and takes no more writes at its quota of 2 GiB: a
//! fleet of some thousand busy agents writes that in less than ten minutes, so time alone cannot decide.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{
    client,
    client::{Client, refusal},
    proto,
    proto::Done,
};
use crate::Revision;

/// How much of its past etcd keeps: what is reached first counts, and up to twice as much is there.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// Default 5 min. Zero: nothing but the present.
    pub time: Duration,
    /// Of values that were written under the prefix. Default 128 MiB.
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

/// Compacts to what was the newest revision when it last did.
pub struct Compactor {
    client: Arc<Client>,
    retention: Retention,
    /// That revision, and when it was the newest.
    mark: (Option<Revision>, Instant),
    /// Written since.
    bytes: usize,
    task: Option<AbortOnDropHandle<()>>,
}

impl Compactor {
    pub fn new(client: Arc<Client>, retention: Retention) -> Self {
        Self {
            client,
            retention,
            mark: (None, Instant::now()),
            bytes: 0,
            task: None,
        }
    }

    /// So much was written, by whichever replica.
    pub fn wrote(&mut self, bytes: usize, newest: Revision) {
        self.bytes += bytes;
        if self.bytes >= self.retention.bytes {
            self.compact(newest);
        }
    }

    /// Looks at the time.
    pub fn tick(&mut self, newest: Revision) {
        if self.retention.time.is_zero() {
            self.mark.0 = Some(newest);
        }
        if self.mark.0.is_none() || self.mark.1.elapsed() >= self.retention.time {
            self.compact(newest);
        }
    }

    fn compact(&mut self, newest: Revision) {
        self.bytes = 0;
        let mark = (Some(newest), Instant::now());
        let (Some(revision), _) = std::mem::replace(&mut self.mark, mark) else {
            return;
        };
        let client = Arc::clone(&self.client);
        let task = tokio::spawn(async move {
            let question = proto::CompactRequest {
                revision: proto::signed(revision),
            };
            let done: Result<Done, _> = client.call(proto::COMPACT, question).await;
            match done {
                // Another replica was first.
                Err(status) if client::is_compacted(&status) => {}
                Err(status) => {
                    tracing::warn!(error = %refusal(&status), "etcd cannot be compacted");
                }
                Ok(_) => tracing::debug!(%revision, "etcd is compacted"),
            }
        });
        self.task = Some(AbortOnDropHandle::new(task));
    }
}
