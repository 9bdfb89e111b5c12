//! Runs a real agent from crash to crash, with what it keeps in between.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_agent::{config::Settings, run::run_with_clients};
use evenkeel_member::deliver::store::{Change, Disk, DiskError, WorkStore};
use evenkeel_shared::witness::Memory;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::{fuse::Fuse, link::Link};
use crate::history::Crash;

/// What the clusters at the edge have to put up with.
#[derive(Clone, Copy, Default)]
pub struct Edge {
    pub has_slow_links: bool,
    /// Whether every other restart of an agent finds no stored Works.
    pub loses_works: bool,
}

/// The agent's file of Works, for one run of the agent.
#[derive(Clone)]
struct WorkFile {
    records: Arc<Mutex<BTreeMap<String, Bytes>>>,
    fuse: Fuse,
}

impl Disk for WorkFile {
    fn read(&self, key: &str) -> Result<Option<Bytes>, DiskError> {
        Ok(self.records.lock().get(key).cloned())
    }

    fn keys(&self) -> Result<Vec<String>, DiskError> {
        Ok(self.records.lock().keys().cloned().collect())
    }

    fn write(&self, changes: Vec<Change>) -> BoxFuture<'static, Result<(), DiskError>> {
        let file = self.clone();
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(rand::random_range(1..20))).await;
            if file.fuse.blown.is_cancelled() {
                return std::future::pending().await;
            }
            let mut records = file.records.lock();
            for (key, value) in changes {
                records.remove(&key);
                records.extend(value.map(|value| (key, value)));
            }
            Ok(())
        })
    }

    fn discard(&self) {
        self.records.lock().clear();
    }
}

/// Saves the agent's memory in the order in which the agent does.
async fn keep_memory(mut memory: watch::Receiver<Memory>, works: WorkStore, saved: &mut Memory) {
    while memory.changed().await.is_ok() {
        let latest = memory.borrow_and_update().clone();
        works.remember(&latest);
        works.flush().await;
        *saved = latest;
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
}

/// `links` lead to the control plane and to the member.
pub(super) async fn run(
    settings: Settings,
    links: [Link; 2],
    edge: Edge,
    mut crashes: mpsc::UnboundedReceiver<Crash>,
) {
    let mut records = Arc::default();
    let mut saved = Memory::default();
    for restarts in 1_u32.. {
        let fuse = Fuse::default();
        let [control, member] = links.clone().map(|link| {
            Link {
                fuse: fuse.clone(),
                ..link
            }
            .client()
        });
        let works = WorkStore::on(Arc::new(WorkFile {
            records: Arc::clone(&records),
            fuse: fuse.clone(),
        }));
        let memory = watch::Sender::new(saved.clone());
        let keeping = keep_memory(memory.subscribe(), works.clone(), &mut saved);
        let downtime = tokio::select! {
            downtime = fuse.crash(&mut crashes) => downtime,
            () = keeping => unreachable!("the agent has dropped its memory"),
            error = run_with_clients(&settings, control, member, works, memory) => panic!("the agent of {} has ended: {error}", settings.cluster),
        };
        if edge.loses_works && restarts % 2 == 1 {
            records = Arc::default();
        }
        tokio::time::sleep(downtime).await;
    }
}
