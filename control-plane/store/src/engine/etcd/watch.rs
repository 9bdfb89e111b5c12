//! One watch on etcd for everything: it feeds the cache, tells writers that their changes are there, and is taken up
//! where it stopped when it breaks.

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
/// Writes wait for the watch, so that they too are held up by so much when etcd is back.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// What the feed tells the engine.
pub struct Seen {
    pub applied: watch::Sender<Revision>,
    pub writers: Writers,
    /// `None`: somebody else compacts.
    pub compactor: Mutex<Option<Compactor>>,
    /// Why nothing new is seen at present.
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

/// See the [module](self).
pub struct Feed {
    pub client: Arc<Client>,
    pub layout: Layout,
    pub options: StoreOptions,
    pub sink: Arc<dyn Sink>,
    pub seen: Arc<Seen>,
    /// Everything up to here was applied.
    pub at: Revision,
}

/// Why a watch ended.
enum End {
    /// etcd does not know the changes any more that come next.
    Compacted,
    Broken(String),
}

impl Feed {
    /// Follows for ever.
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
                tracing::warn!(%why, "the watch on etcd is interrupted");
                *self.seen.interruption.write() = Some(why);
                // Half of it at least, so that replicas do not come back all at once.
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
                tracing::info!("the watch on etcd goes on");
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
        // A token that expired is told like this too.
        self.client.forget_token();
        End::Broken(format!("etcd cancelled it: {}", response.cancel_reason))
    }

    /// Whole transactions, in their order.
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
                    Err(why) => tracing::error!(%why, "what another program wrote is left out"),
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

    /// Nothing that is an object has changed up to here.
    fn reach(&mut self, revision: Revision) {
        if revision > self.at {
            self.sink.progress(revision);
            self.pass(revision);
        }
    }

    /// Everything up to here was taken over. Blobs have no revision that anyone sees: theirs is passed in silence.
    fn pass(&mut self, revision: Revision) {
        self.at = self.at.max(revision);
        self.seen.applied.send_replace(self.at);
    }

    /// Takes everything anew.
    async fn reload(&mut self) -> Result<(), String> {
        tracing::warn!(from = %self.at, "etcd has compacted changes that were not seen: everything is read anew");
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
