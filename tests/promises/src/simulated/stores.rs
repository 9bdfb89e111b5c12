//! Replaces the store of the simulated control plane: with a backup, with a copy, or with an empty one.

use std::{sync::Arc, time::Duration};

use evenkeel_store::engine::memory::MemoryEngine;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::history::Crash;

#[derive(Clone, Default)]
pub struct Stores {
    /// The store with which the control plane starts next.
    pub(super) current: Arc<Mutex<Arc<MemoryEngine>>>,
    backup: Arc<Mutex<Option<MemoryEngine>>>,
    /// Whether agents show a certificate. They register without one at first, because the simulation has no tokens.
    pub(super) is_certified: watch::Sender<bool>,
}

impl Stores {
    pub fn back_up(&self) {
        *self.backup.lock() = Some(self.current.lock().restored());
    }

    /// Takes a snapshot of the store's volume, in which nothing tells that it is one.
    pub fn copy(&self) {
        *self.backup.lock() = Some(self.current.lock().copied());
    }

    pub fn certify_agents(&self) {
        self.is_certified.send_replace(true);
    }

    pub async fn restore(&self, crashes: &mpsc::UnboundedSender<Crash>) {
        let backup = self.backup.lock().take();
        self.replace(backup.expect("a backup was made"), crashes)
            .await;
    }

    pub async fn lose(&self, crashes: &mpsc::UnboundedSender<Crash>) {
        self.replace(MemoryEngine::default(), crashes).await;
    }

    async fn replace(&self, store: MemoryEngine, crashes: &mpsc::UnboundedSender<Crash>) {
        self.certify_agents();
        *self.current.lock() = Arc::new(store);
        crashes
            .send(Crash {
                after_writes: 0,
                downtime: 1,
            })
            .expect("the control plane runs");
        // It ends at its next write, and after five seconds at the latest.
        tokio::time::sleep(Duration::from_secs(8)).await;
    }
}
