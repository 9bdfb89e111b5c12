//! Whether the cache shows everything that was acknowledged to anybody. One question to etcd answers all who came before it.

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

/// How long the watch may take to bring what is there. What it does not bring is none of ours.
const COMES: Duration = Duration::from_millis(50);
/// The same where others write to this etcd, and it often brings nothing.
const COMES_AT_ONCE: Duration = Duration::from_millis(5);

/// See the [module](self).
#[derive(Default)]
pub struct Recency {
    /// Questions that were begun.
    begun: AtomicU64,
    /// The number of the last question that ended, and how it did.
    last: Mutex<Option<(u64, Result<(), EngineError>)>>,
    /// Others than us seem to write to this etcd.
    has_others: AtomicBool,
}

impl Recency {
    /// Waits until the cache shows what had been acknowledged when this was called.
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
        // A read through the quorum: its header tells the revision of now.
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
        // The watch tells of no revision that is somebody else's. It tells of this one, after all that came before.
        let key = engine.layout.mark();
        let put = PutRequest {
            key: key.clone(),
            ..PutRequest::default()
        };
        let done: Result<Done, _> = engine.client.call(proto::PUT, put).await;
        let done = match done {
            // There is always room for less. Nobody writes then, and the next question finds this revision.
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
        Err(EngineError::failed("the watch on etcd is behind"))
    }
}

impl EtcdEngine {
    /// Whether the cache comes to a revision in time.
    pub(super) async fn shows(&self, revision: Revision, patience: Duration) -> bool {
        let mut applied = self.seen.applied.subscribe();
        let comes = applied.wait_for(|at| *at >= revision);
        tokio::time::timeout(patience, comes).await.is_ok()
    }
}
