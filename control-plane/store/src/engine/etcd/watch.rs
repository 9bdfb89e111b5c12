//! The single etcd watch on the whole prefix. It updates the cache, wakes writers that wait for their transactions, and resumes
//! from the last applied revision after an error.

use std::{sync::Arc, time::Duration};

use evenkeel_shared::backoff;
use futures::TryStreamExt as _;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    client::{self, Client},
    compaction::Compactor,
    format,
    layout::Layout,
    load,
    proto::{self, WatchCreate, WatchEvent, WatchResponse},
    writers::PendingWriters,
};
use crate::{
    Revision, StoreOptions,
    engine::{Applied, Blob, EngineError, Sink},
    timeline::TIMELINE,
};

const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
/// The maximum backoff. Writes wait for the watch, so they can be delayed by this long after etcd recovers.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// The state shared between the watch task and the engine.
pub(crate) struct WatchState {
    pub applied: watch::Sender<Revision>,
    pub writers: PendingWriters,
    /// `None` if this process does not compact etcd.
    pub compactor: Mutex<Option<Compactor>>,
    /// The error that interrupted the watch, until the watch resumes.
    pub interruption: RwLock<Option<String>>,
    /// Cancelled when the watch has ended for good. `interruption` then has the reason.
    pub ended: CancellationToken,
}

impl WatchState {
    pub(super) fn new(compactor: Option<Compactor>) -> Self {
        Self {
            applied: watch::Sender::new(Revision::default()),
            writers: PendingWriters::default(),
            compactor: Mutex::new(compactor),
            interruption: RwLock::default(),
            ended: CancellationToken::new(),
        }
    }
}

/// The task that watches etcd and applies its events to the cache.
pub(crate) struct EtcdWatcher {
    pub client: Arc<Client>,
    pub layout: Layout,
    pub options: StoreOptions,
    pub sink: Arc<dyn Sink>,
    pub state: Arc<WatchState>,
    /// etcd's own revision up to which all events have been applied.
    pub revision: Revision,
}

/// The reason why a watch stream ended.
enum WatchEnd {
    /// etcd has compacted the revisions that the watch needs next.
    Compacted,
    Broken(String),
    /// This replica cannot go on, for this reason.
    Final(String),
}

impl EtcdWatcher {
    /// Watches until etcd goes back in time or its format is raised. It reconnects with backoff after an error and relists after a compaction.
    pub(super) async fn run(mut self) {
        let mut failures = 0_u32;
        loop {
            let before = self.revision;
            let end = match self.watch_once().await {
                WatchEnd::Compacted => self.relist().await.err(),
                other => Some(other),
            };
            let ended = match end {
                None | Some(WatchEnd::Compacted) => None,
                Some(WatchEnd::Broken(why)) => Some(why),
                Some(WatchEnd::Final(why)) => {
                    *self.state.interruption.write() = Some(why);
                    return self.state.ended.cancel();
                }
            };
            if self.revision > before {
                failures = 0;
            }
            if let Some(why) = ended {
                tracing::warn!(%why, "etcd watch failed; retrying");
                *self.state.interruption.write() = Some(why);
                // Jitter the delay to between 50 % and 100 %, so that replicas do not reconnect at the same time.
                let jitter = rand::random_range(0.5..1.0);
                let delay = backoff::exponential(INITIAL_BACKOFF, MAX_BACKOFF, failures);
                tokio::time::sleep(delay.mul_f64(jitter)).await;
                failures = failures.saturating_add(1);
            }
        }
    }

    async fn watch_once(&mut self) -> WatchEnd {
        let client = Arc::clone(&self.client);
        let range = self.layout.all_keys();
        let create = WatchCreate {
            key: range.start,
            range_end: range.end,
            start_revision: proto::to_etcd_revision(self.revision.next()),
            progress_notify: true,
            fragment: true,
        };
        let mut responses = match client.watch(create).await {
            Ok(responses) => responses,
            Err(status) => return classify_error(&status),
        };
        let mut events = Vec::new();
        loop {
            let response = match responses.next().await {
                Ok(response) => response,
                Err(status) => return classify_error(&status),
            };
            if response.canceled {
                responses.fail_over();
                return self.handle_cancel(&response);
            }
            // etcd accepts a watch from a future revision in silence. One member may merely lag, so ask the quorum.
            if response.created && proto::header_revision(response.header.as_ref()) < self.revision
            {
                match load::current_revision(&client, &self.layout).await {
                    Ok(revision) if revision < self.revision => {
                        return WatchEnd::Final(format!(
                            "etcd is at revision {revision}, but this replica has seen {}: etcd was restored or replaced, so restart the control plane",
                            self.revision
                        ));
                    }
                    Ok(_) => {}
                    Err(error) => return WatchEnd::Broken(error.to_string()),
                }
            }
            if response.created && self.state.interruption.write().take().is_some() {
                tracing::info!("etcd watch resumed");
            }
            let is_complete = !response.fragment;
            let is_progress = response.events.is_empty() && !response.created && is_complete;
            let format_key = self.layout.format();
            for kv in response.events.iter().filter_map(|event| event.kv.as_ref()) {
                if kv.key == format_key
                    && let Err(why) = format::check_change(&self.layout, &kv.value)
                {
                    return WatchEnd::Final(why);
                }
            }
            events.extend(response.events);
            if is_complete && !events.is_empty() {
                if let Err(why) = self.apply(std::mem::take(&mut events)) {
                    return WatchEnd::Final(why);
                }
            } else if is_progress {
                self.handle_progress(proto::header_revision(response.header.as_ref()));
            }
        }
    }

    fn handle_cancel(&self, response: &WatchResponse) -> WatchEnd {
        if response.compact_revision > 0 {
            return WatchEnd::Compacted;
        }
        // etcd also cancels a watch when the auth token has expired.
        self.client.expire_token();
        WatchEnd::Broken(format!(
            "etcd cancelled the watch: {}",
            response.cancel_reason
        ))
    }

    /// Applies the events of one or more complete transactions, in order.
    fn apply(&mut self, events: Vec<WatchEvent>) -> Result<(), String> {
        let mut newest = self.revision;
        let mut bytes = 0;
        let mut changes = Vec::with_capacity(events.len());
        let mut begins_epoch = false;
        let newest_put = newest_without_deletion(&events);
        for event in events {
            let is_put = event.kind == 0;
            let Some(kv) = event.kv else {
                continue;
            };
            let revision = proto::revision(kv.mod_revision);
            newest = newest.max(revision);
            bytes += kv.value.len();
            if let Some(blob) = self.layout.decode_blob_key(&kv) {
                let mut value = kv.value.clone();
                if blob == Blob::State(TIMELINE.into()) {
                    let timeline = self.layout.decode_timeline(&kv)?;
                    value = timeline.encode();
                    *self.layout.timeline.write() = timeline;
                    begins_epoch = true;
                }
                self.sink.set_blob(blob, is_put.then_some(value));
                continue;
            }
            if !self.layout.is_object(&kv.key) {
                continue;
            }
            if is_put {
                match self.layout.decode_object(&kv, &self.options) {
                    Ok(object) => changes.push(Applied::Put(object)),
                    Err(why) => {
                        tracing::error!(%why, "failed to decode an object in etcd, probably written by another program; ignoring it");
                    }
                }
            } else if let Some(key) = self.layout.decode_key(&kv.key) {
                let revision = self.layout.revision_of(revision);
                changes.push(Applied::Delete { key, revision });
            }
        }
        let objects = self.sink.apply(changes);
        self.state.writers.buffer_changes(objects);
        if begins_epoch {
            self.sink.progress(self.layout.revision_of(newest));
        }
        self.advance(newest);
        if let Some(compactor) = &mut *self.state.compactor.lock() {
            compactor.record_write(bytes, newest_put);
        }
        Ok(())
    }

    /// Handles a progress notification: no object has changed up to `revision`.
    fn handle_progress(&mut self, revision: Revision) {
        if revision > self.revision {
            self.sink.progress(self.layout.revision_of(revision));
            self.advance(revision);
        }
    }

    /// Records that all events up to `revision` are applied. Blob changes do not advance the cache's own revision.
    fn advance(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision);
        self.state.applied.send_replace(self.revision);
    }

    /// Relists all objects and blobs, and replaces the contents of the cache.
    async fn relist(&mut self) -> Result<(), WatchEnd> {
        tracing::warn!(from = %self.revision, "etcd compacted revisions that the watch had not received; relisting all objects");
        let broken = |error: EngineError| WatchEnd::Broken(error.to_string());
        let (timeline, at) = load::timeline(&self.client, &self.layout)
            .await
            .map_err(broken)?;
        if at.0.saturating_sub(self.revision.0) >= crate::restore::REVISION_GAP / 2 {
            let why = "etcd was restored, so restart the control plane";
            return Err(WatchEnd::Final(why.to_owned()));
        }
        *self.layout.timeline.write() = timeline;
        let pages = load::objects(&self.client, &self.layout, &self.options, at);
        let objects = pages.map_ok(|page| page.objects).try_concat().await;
        let objects = objects.map_err(broken)?;
        let blobs = load::blobs(&self.client, &self.layout, Some(at)).await;
        self.sink
            .replace(objects, blobs.map_err(broken)?, self.layout.revision_of(at));
        self.revision = at;
        self.state.applied.send_replace(at);
        Ok(())
    }
}

/// Returns the last revision of some events at which no key was deleted.
fn newest_without_deletion(events: &[WatchEvent]) -> Option<Revision> {
    let revision =
        |event: &WatchEvent| event.kv.as_ref().map(|kv| proto::revision(kv.mod_revision));
    let mut transactions = events.chunk_by(|a, b| revision(a) == revision(b));
    let last = transactions.rfind(|events| events.iter().all(|event| event.kind == 0))?;
    revision(&last[0])
}

fn classify_error(status: &Status) -> WatchEnd {
    if client::is_compacted(status) {
        return WatchEnd::Compacted;
    }
    match client::engine_error(status) {
        EngineError::Failed(why) => WatchEnd::Broken(why.to_string()),
        other => WatchEnd::Broken(other.to_string()),
    }
}
