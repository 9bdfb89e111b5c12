//! Ends one run of a program between two of its writes.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::history::Crash;

/// A program that makes too few writes crashes after this time.
const MAX_DELAY: Duration = Duration::from_secs(5);

#[derive(Clone, Default)]
pub struct Fuse {
    /// The writes that are left, once a crash is due.
    remaining: Arc<Mutex<Option<u32>>>,
    pub blown: CancellationToken,
}

impl Fuse {
    /// Returns whether the program lives to make a write.
    pub fn admit_write(&self) -> bool {
        match &mut *self.remaining.lock() {
            Some(0) => self.blown.cancel(),
            Some(remaining) => *remaining -= 1,
            None => {}
        }
        !self.blown.is_cancelled()
    }

    /// Waits until the program has crashed, and returns its downtime.
    pub async fn crash(&self, crashes: &mut mpsc::UnboundedReceiver<Crash>) -> Duration {
        let Some(crash) = crashes.recv().await else {
            return std::future::pending().await;
        };
        *self.remaining.lock() = Some(crash.after_writes);
        drop(tokio::time::timeout(MAX_DELAY, self.blown.cancelled()).await);
        self.blown.cancel();
        Duration::from_secs(crash.downtime.into())
    }
}
