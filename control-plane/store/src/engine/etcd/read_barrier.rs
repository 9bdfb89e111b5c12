//! The read barrier, which waits until the cache has every acknowledged write. Concurrent callers share one request to etcd.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use tokio::sync::Mutex;

use super::{
    EtcdEngine,
    client::{is_full, refusal},
    proto,
    proto::{DeleteRequest, Done, PutRequest, RangeRequest, RangeResponse},
};
use crate::{Revision, engine::EngineError};

/// How long to wait for the watch to reach etcd's revision, before assuming that the revision belongs to another prefix.
const COMES: Duration = Duration::from_millis(50);
/// The shorter wait that applies when other clients write to this etcd, because the watch then often has nothing to deliver.
const COMES_AT_ONCE: Duration = Duration::from_millis(5);

/// Coalesces read barrier requests, and runs one check against etcd at a time.
#[derive(Default)]
pub struct Recency {
    /// The number of checks started.
    begun: AtomicU64,
    /// The sequence number and result of the last completed check.
    last: Mutex<Option<(u64, Result<(), EngineError>)>>,
    /// Whether other clients seem to write to this etcd.
    has_others: AtomicBool,
}

impl Recency {
    /// Waits until the cache has every write that was acknowledged before this call.
    pub async fn confirm(&self, engine: &EtcdEngine) -> Result<(), EngineError> {
        let before = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some((_, outcome)) = last.as_ref().filter(|(number, _)| *number > before) {
            return outcome.clone();
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let outcome = self.ask(engine).await;
        *last = Some((number, outcome.clone()));
        outcome
    }

    async fn ask(&self, engine: &EtcdEngine) -> Result<(), EngineError> {
        engine.check_open()?;
        // The header of a linearizable read has etcd's current revision.
        let question = RangeRequest {
            key: engine.layout.format(),
            ..RangeRequest::default()
        };
        let call = engine.client.call(proto::RANGE, question);
        let answer: RangeResponse = call.await.map_err(|status| refusal(&status))?;
        let revision = proto::at(answer.header.as_ref());
        let patience = if self.has_others.load(Ordering::Relaxed) {
            COMES_AT_ONCE
        } else {
            COMES
        };
        let is_shown = engine.shows(revision, patience).await;
        self.has_others.store(!is_shown, Ordering::Relaxed);
        if is_shown {
            return Ok(());
        }
        // The watch does not report revisions outside our prefix. Write the barrier key: its event follows all earlier ones.
        let key = engine.layout.mark();
        let put = PutRequest {
            key: key.clone(),
            ..PutRequest::default()
        };
        let done: Result<Done, _> = engine.client.call(proto::PUT, put).await;
        let done = match done {
            // etcd accepts deletes when it is over its quota. No client can put then, so the next check finds this revision.
            Err(status) if is_full(&status) => {
                let delete = DeleteRequest { key };
                engine.client.call(proto::DELETE, delete).await
            }
            done => done,
        };
        let done = done.map_err(|status| refusal(&status))?;
        let revision = proto::at(done.header.as_ref());
        if engine.shows(revision, engine.deadline).await {
            return Ok(());
        }
        Err(EngineError::failed(
            "timed out waiting for this replica's etcd watch to catch up",
        ))
    }
}

impl EtcdEngine {
    /// Returns whether the cache reaches `revision` within `max_wait`.
    pub(super) async fn shows(&self, revision: Revision, patience: Duration) -> bool {
        let mut applied = self.seen.applied.subscribe();
        let comes = applied.wait_for(|at| *at >= revision);
        tokio::time::timeout(patience, comes).await.is_ok()
    }
}
