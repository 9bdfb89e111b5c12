//! The read barrier, which waits until the cache has every acknowledged write. Concurrent callers share one request to etcd.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use tokio::sync::Mutex;

use super::{
    EtcdEngine,
    client::{engine_error, is_quota_exceeded},
    load, proto,
    proto::{DeleteRequest, HeaderResponse, PutRequest},
};
use crate::{Revision, engine::EngineError};

/// How long to wait for the watch to reach etcd's revision, before assuming that the revision belongs to another prefix.
const WATCH_WAIT: Duration = Duration::from_millis(50);
/// The shorter wait that applies when other clients write to this etcd, because the watch then often has nothing to deliver.
const SHARED_ETCD_WATCH_WAIT: Duration = Duration::from_millis(5);

/// Coalesces read barrier requests, and runs one check against etcd at a time.
#[derive(Default)]
pub(crate) struct ReadBarrier {
    /// The number of checks started.
    started: AtomicU64,
    /// The sequence number and result of the last completed check.
    last: Mutex<Option<(u64, Result<(), EngineError>)>>,
    /// Whether other clients seem to write to this etcd.
    has_other_writers: AtomicBool,
}

impl ReadBarrier {
    /// Waits until the cache has every write that was acknowledged before this call.
    pub(super) async fn wait(&self, engine: &EtcdEngine) -> Result<(), EngineError> {
        let before = self.started.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some((_, outcome)) = last.as_ref().filter(|(number, _)| *number > before) {
            return outcome.clone();
        }
        let number = self.started.fetch_add(1, Ordering::SeqCst) + 1;
        let outcome = self.check(engine).await;
        *last = Some((number, outcome.clone()));
        outcome
    }

    async fn check(&self, engine: &EtcdEngine) -> Result<(), EngineError> {
        engine.check_open()?;
        let revision = load::current_revision(&engine.client, &engine.layout).await?;
        let max_wait = if self.has_other_writers.load(Ordering::Relaxed) {
            SHARED_ETCD_WATCH_WAIT
        } else {
            WATCH_WAIT
        };
        let caught_up = engine.reaches_within(revision, max_wait).await;
        self.has_other_writers.store(!caught_up, Ordering::Relaxed);
        if caught_up {
            return Ok(());
        }
        // The watch does not report revisions outside our prefix. Write the barrier key: its event follows all earlier ones.
        let key = engine.layout.barrier_key();
        let put = PutRequest {
            key: key.clone(),
            ..PutRequest::default()
        };
        let result: Result<HeaderResponse, _> = engine.client.call(proto::PUT, put).await;
        let result = match result {
            // etcd accepts deletes when it is over its quota. No client can put then, so the next check finds this revision.
            Err(status) if is_quota_exceeded(&status) => {
                let delete = DeleteRequest { key };
                engine.client.call(proto::DELETE, delete).await
            }
            result => result,
        };
        let result = result.map_err(|status| engine_error(&status))?;
        let revision = proto::header_revision(result.header.as_ref());
        if engine.reaches_within(revision, engine.deadline).await {
            return Ok(());
        }
        Err(EngineError::failed(
            "timed out waiting for this replica's etcd watch to catch up",
        ))
    }
}

impl EtcdEngine {
    /// Returns whether the cache reaches `revision` within `max_wait`.
    pub(super) async fn reaches_within(&self, revision: Revision, max_wait: Duration) -> bool {
        let mut applied = self.watch_state.applied.subscribe();
        let reached = applied.wait_for(|at| *at >= revision);
        tokio::time::timeout(max_wait, reached).await.is_ok()
    }
}
