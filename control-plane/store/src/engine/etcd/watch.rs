//! The single etcd watch on the whole prefix. It updates the cache, wakes writers that wait for their transactions, and resumes
//! from the last applied revision after an error.

use std::{sync::Arc, time::Duration};

use evenkeel_shared::backoff;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tonic::Status;

use super::{
    client,
    client::Client,
    compaction::Compactor,
    layout::Layout,
    load, proto,
    proto::{WatchCreate, WatchEvent, WatchResponse},
    writers::Writers,
};
use crate::{
    Revision, StoreOptions,
    engine::{Applied, EngineError, Sink},
};

const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The maximum backoff. Writes wait for the watch, so they can be delayed by this long after etcd recovers.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The state shared between the watch task and the engine.
pub struct Seen {
    pub applied: watch::Sender<Revision>,
    pub writers: Writers,
    /// `None` if this process does not compact etcd.
    pub compactor: Mutex<Option<Compactor>>,
    /// The error that interrupted the watch, until the watch resumes.
    pub interruption: RwLock<Option<String>>,
}

impl Seen {
    pub fn new(compactor: Option<Compactor>) -> Self {
        Self {
            applied: watch::Sender::new(Revision::default()),
            writers: Writers::default(),
            compactor: Mutex::new(compactor),
            interruption: RwLock::default(),
        }
    }
}

/// The task that watches etcd and applies its events to the cache.
pub struct Feed {
    pub client: Arc<Client>,
    pub layout: Layout,
    pub options: StoreOptions,
    pub sink: Arc<dyn Sink>,
    pub seen: Arc<Seen>,
    /// The revision up to which all events have been applied.
    pub at: Revision,
}

/// The reason why a watch stream ended.
enum End {
    /// etcd has compacted the revisions that the watch needs next.
    Compacted,
    Broken(String),
}

impl Feed {
    /// Watches forever. It reconnects with backoff after an error and relists after a compaction.
    pub async fn run(mut self) {
        let mut failures = 0_u32;
        loop {
            let before = self.at;
            let ended = match self.follow().await {
                End::Compacted => self.reload().await.err(),
                End::Broken(why) => Some(why),
            };
            if self.at > before {
                failures = 0;
            }
            if let Some(why) = ended {
                tracing::warn!(%why, "etcd watch failed; retrying");
                *self.seen.interruption.write() = Some(why);
                // Jitter the delay to between 50 % and 100 %, so that replicas do not reconnect at the same time.
                let share = rand::random_range(0.5..1.0);
                let delay = backoff::exponential(FIRST_PAUSE, LONGEST_PAUSE, failures);
                tokio::time::sleep(delay.mul_f64(share)).await;
                failures = failures.saturating_add(1);
            }
        }
    }

    async fn follow(&mut self) -> End {
        let client = Arc::clone(&self.client);
        let span = self.layout.everything();
        let create = WatchCreate {
            key: span.start,
            range_end: span.end,
            start_revision: proto::signed(self.at.next()),
            progress_notify: true,
            fragment: true,
        };
        let mut responses = match client.watch(create).await {
            Ok(responses) => responses,
            Err(status) => return broken(&status),
        };
        let mut events = Vec::new();
        loop {
            let response = match responses.next().await {
                Ok(response) => response,
                Err(status) => return broken(&status),
            };
            if response.canceled {
                responses.leave();
                return self.cancelled(&response);
            }
            if response.created && self.seen.interruption.write().take().is_some() {
                tracing::info!("etcd watch resumed");
            }
            let is_whole = !response.fragment;
            let is_progress = response.events.is_empty() && !response.created && is_whole;
            events.extend(response.events);
            if is_whole && !events.is_empty() {
                self.apply(std::mem::take(&mut events));
            } else if is_progress {
                self.reach(proto::at(response.header.as_ref()));
            }
        }
    }

    fn cancelled(&self, response: &WatchResponse) -> End {
        if response.compact_revision > 0 {
            return End::Compacted;
        }
        // etcd also cancels a watch when the auth token has expired.
        self.client.forget_token();
        End::Broken(format!(
            "etcd cancelled the watch: {}",
            response.cancel_reason
        ))
    }

    /// Applies the events of one or more complete transactions, in order.
    fn apply(&mut self, events: Vec<WatchEvent>) {
        let (mut newest, mut bytes) = (self.at, 0);
        let mut changes = Vec::with_capacity(events.len());
        for event in events {
            let Some(kv) = event.kv else {
                continue;
            };
            let revision = proto::revision(kv.mod_revision);
            newest = newest.max(revision);
            bytes += kv.value.len();
            if let Some(blob) = self.layout.read_blob(&kv.key) {
                self.sink
                    .set_blob(blob, (event.kind == 0).then_some(kv.value));
                continue;
            }
            if !self.layout.is_object(&kv.key) {
                continue;
            }
            if event.kind == 0 {
                match self.layout.object(&kv, &self.options) {
                    Ok(object) => changes.push(Applied::Put(object)),
                    Err(why) => {
                        tracing::error!(%why, "failed to decode an object in etcd, probably written by another program; ignoring it");
                    }
                }
            } else if let Some(key) = self.layout.read_key(&kv.key) {
                changes.push(Applied::Delete { key, revision });
            }
        }
        let objects = self.sink.apply(changes);
        self.seen.writers.keep(objects);
        self.pass(newest);
        if let Some(compactor) = &mut *self.seen.compactor.lock() {
            compactor.wrote(bytes, newest);
        }
    }

    /// Handles a progress notification: no object has changed up to `revision`.
    fn reach(&mut self, revision: Revision) {
        if revision > self.at {
            self.sink.progress(revision);
            self.pass(revision);
        }
    }

    /// Records that all events up to `revision` are applied. Blob changes do not advance the cache's own revision.
    fn pass(&mut self, revision: Revision) {
        self.at = self.at.max(revision);
        self.seen.applied.send_replace(self.at);
    }

    /// Relists all objects and blobs, and replaces the contents of the cache.
    async fn reload(&mut self) -> Result<(), String> {
        tracing::warn!(from = %self.at, "etcd compacted revisions that the watch had not received; relisting all objects");
        let mut pages = load::Pages::new(&self.client, &self.layout, &self.options);
        let mut objects = Vec::new();
        let revision = loop {
            let page = pages.next().await.map_err(|error| error.to_string())?;
            objects.extend(page.objects);
            if !page.more {
                break page.revision;
            }
        };
        let blobs = load::blobs(&self.client, &self.layout).await;
        let blobs = blobs.map_err(|error| error.to_string())?;
        self.sink.replace(objects, blobs, revision);
        self.at = revision;
        self.seen.applied.send_replace(revision);
        Ok(())
    }
}

fn broken(status: &Status) -> End {
    if client::is_compacted(status) {
        return End::Compacted;
    }
    match client::refusal(status) {
        EngineError::Failed(why) => End::Broken(why.to_string()),
        other => End::Broken(other.to_string()),
    }
}
