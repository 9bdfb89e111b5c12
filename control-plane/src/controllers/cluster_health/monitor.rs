//! The cluster monitor's loop: collects heartbeats, checks all clusters every period, and writes conditions and events.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{kind::Kind, loopback::Client, status::Failure};
use evenkeel_runtime::WorkQueue;
use evenkeel_shared::{cluster::Cluster, condition, well_known};
use evenkeel_store::{Key, Store};
use futures::{StreamExt, stream::FuturesUnordered};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::Value;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::{
    checkpoint, conditions,
    conditions::Told,
    evaluate::Knobs,
    heartbeats::Hearing,
    metrics::{Metrics, WriteResult},
    pending::Docket,
    relay::{Pace, Relayed},
    tracker::{Ledger, Overdue},
};
use crate::{
    cache::{
        fleet,
        fleet::{Fleet, Summary},
        readiness::Ready,
    },
    clock,
    clock::Stopwatch,
};

/// The interval at which the loop collects heartbeats and cluster changes, and detects its own pauses.
const BEAT: Duration = Duration::from_millis(500);
/// The interval at which the last heartbeat times are persisted.
const CHECKPOINT: Duration = Duration::from_mins(1);
/// The maximum number of concurrent writes. Concurrent writes share group commits.
const WRITES: usize = 64;
/// The maximum number of queued events. Further ones are dropped, but their transitions still show in conditions and metrics.
const WAITING_EVENTS: usize = 20_000;

/// The cluster monitor, which runs on the leader.
pub struct Monitor {
    /// This process's name among the replicas that share the store.
    pub replica: Arc<str>,
    pub store: Store,
    pub client: Client,
    pub clusters: Arc<Kind>,
    pub events: Arc<Kind>,
    pub fleet: Arc<Fleet>,
    pub hearing: Arc<Hearing>,
    pub stopwatch: Stopwatch,
    pub knobs: Knobs,
    pub metrics: Metrics,
}

/// A write that has finished.
enum Done {
    Verdict(Arc<str>, WriteResult),
    Event,
}

type Writing<'a> = FuturesUnordered<Pin<Box<dyn Future<Output = Done> + Send + 'a>>>;

impl Monitor {
    /// Monitors clusters until `stop` is cancelled. Every existing cluster starts with a fresh grace period.
    pub async fn run(&self, stop: CancellationToken) {
        let mut memory = Memory::new(self);
        let mut writing = Writing::new();
        let mut beats = tokio::time::interval(BEAT.min(self.knobs.period));
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            while writing.len() < WRITES {
                let Some(write) = memory.next_write(self) else {
                    break;
                };
                writing.push(write);
            }
            tokio::select! {
                () = stop.cancelled() => break,
                _ = beats.tick() => memory.beat(self).await,
                Some(done) = writing.next(), if !writing.is_empty() => memory.done(self, done),
            }
        }
        while writing.next().await.is_some() {}
        memory.keep(self).await;
    }

    /// Sets the Ready condition to Unknown, unless the cluster has sent a heartbeat or changed in the meantime.
    async fn say_unknown(&self, overdue: Overdue) -> Done {
        let result = self.try_unknown(&overdue).await;
        let result = result.unwrap_or_else(|error| {
            tracing::warn!(cluster = %overdue.cluster, error = %error.message, "failed to set Ready condition to Unknown");
            WriteResult::Failed
        });
        Done::Verdict(overdue.cluster, result)
    }

    async fn try_unknown(&self, overdue: &Overdue) -> Result<WriteResult, Failure> {
        let key = Key::new(fleet::resource(), None, &overdue.cluster);
        if self.hearing.has(&overdue.cluster) {
            return Ok(WriteResult::Overtaken);
        }
        let Some(object) = self.store.get(&key) else {
            return Ok(WriteResult::Overtaken);
        };
        let internal = |error: serde_json::Error| Failure::internal(error.to_string());
        let mut value: Value = serde_json::from_slice(&object.json).map_err(internal)?;
        let cluster: Cluster = serde_json::from_slice(&object.json).map_err(internal)?;
        let standing = cluster
            .condition(well_known::READY)
            .map_or(Ready::Never, |ready| Ready::from_status(&ready.status));
        if standing == Ready::Unknown {
            return Ok(WriteResult::Overtaken);
        }
        let unknown = conditions::unknown(
            overdue.verdict,
            overdue.silence,
            overdue.heard,
            clock::now(),
        );
        let mut conditions = cluster.status.unwrap_or_default().conditions;
        condition::set(&mut conditions, unknown);
        value["status"]["conditions"] = serde_json::to_value(conditions).map_err(internal)?;
        // The update is conditional on the revision that was read, so a concurrent write by the agent wins.
        match self.client.update_status(&self.clusters, None, value).await {
            Ok(_) => {
                tracing::info!(
                    cluster = %overdue.cluster,
                    reason = overdue.verdict.reason(),
                    heartbeat_age = %humantime::format_duration(Duration::from_secs(overdue.silence.as_secs())),
                    "Ready condition set to Unknown"
                );
                Ok(WriteResult::Written)
            }
            Err(failure) if matches!(failure.code.as_u16(), 404 | 409) => {
                Ok(WriteResult::Overtaken)
            }
            Err(failure) => Err(failure),
        }
    }

    async fn tell(&self, told: Told) -> Done {
        let note = told.note();
        let written = note.write(&self.client, &self.events, clock::now());
        if let Err(failure) = written.await {
            tracing::warn!(cluster = %told.cluster, reason = told.reason, error = %failure.message, "failed to record event");
        }
        Done::Event
    }
}

/// The mutable state of the loop.
struct Memory {
    ledger: Ledger,
    changed: WorkQueue<Arc<str>>,
    /// The UID and the last observed Ready condition of each cluster.
    seen: HashMap<Arc<str>, (Arc<str>, Option<Condition>)>,
    /// The last heartbeat times from the previous leader's checkpoint.
    kept: BTreeMap<String, Timestamp>,
    next_pass: Duration,
    next_checkpoint: Duration,
    docket: Docket,
    told: VecDeque<Told>,
    relayed: Relayed,
}

impl Memory {
    fn new(monitor: &Monitor) -> Self {
        let now = monitor.stopwatch.read();
        let mut ledger = Ledger::new(BEAT.min(monitor.knobs.period));
        ledger.advance(now);
        let kept = monitor
            .store
            .state(checkpoint::NAME)
            .map(|text| checkpoint::decode(&text))
            .unwrap_or_default();
        let mut memory = Self {
            ledger,
            changed: monitor.fleet.subscribe(),
            seen: HashMap::new(),
            kept,
            next_pass: now + monitor.knobs.period,
            next_checkpoint: now + CHECKPOINT,
            docket: Docket::default(),
            told: VecDeque::new(),
            relayed: Relayed::default(),
        };
        memory.take_changes(monitor, now, false);
        memory
    }

    async fn beat(&mut self, monitor: &Monitor) {
        let now = monitor.stopwatch.read();
        let lateness = self.ledger.advance(now);
        monitor.metrics.beat(lateness, self.ledger.pause());
        if !self.ledger.pause().is_zero() {
            let paused = humantime::format_duration(Duration::from_millis(
                u64::try_from(lateness.as_millis()).unwrap_or(u64::MAX),
            ));
            tracing::warn!(%paused, "control plane process was stalled; the pause does not count towards heartbeat age");
        }
        self.take_changes(monitor, now, true);
        let wall = clock::now();
        let pace = Pace::of(&monitor.knobs);
        let elsewhere = self
            .relayed
            .take(&monitor.replica, &monitor.store.notices(), now, &pace);
        for (cluster, at) in monitor.hearing.take().into_iter().chain(elsewhere) {
            let ago = jiff::SignedDuration::try_from(now.saturating_sub(at)).unwrap_or_default();
            let heard = wall.checked_sub(ago).unwrap_or(wall);
            self.ledger.hear(&cluster, at, heard);
        }
        if now >= self.next_pass {
            self.next_pass = now + monitor.knobs.period;
            self.pass(monitor, now);
        }
        if now >= self.next_checkpoint {
            self.next_checkpoint = now + CHECKPOINT;
            self.keep(monitor).await;
        }
    }

    fn pass(&mut self, monitor: &Monitor, began: Duration) {
        self.docket.fill(&self.ledger, &monitor.knobs);
        let took = monitor.stopwatch.read().saturating_sub(began);
        monitor.metrics.pass(&self.ledger.tally(), took);
    }

    /// Updates the tracker with the clusters that changed. With `emit_events`, Ready transitions are recorded as events.
    fn take_changes(&mut self, monitor: &Monitor, now: Duration, tell: bool) {
        for name in self.changed.take() {
            let Some(summary) = monitor.fleet.get(&name) else {
                self.ledger.forget(&name);
                self.seen.remove(&name);
                continue;
            };
            let heard = self.kept.get(name.as_ref()).copied();
            self.ledger.observe(&name, summary.standing(), now, heard);
            if let Some((before, told)) = self.notice(&name, &summary).filter(|_| tell) {
                monitor.metrics.transition(before, summary.readiness());
                if self.told.len() < WAITING_EVENTS {
                    self.told.push_back(told);
                }
            }
        }
    }

    /// Stores a cluster's Ready condition. If its status changed, returns the previous status and the event to record.
    fn notice(&mut self, name: &Arc<str>, summary: &Summary) -> Option<(Ready, Told)> {
        let now = (Arc::clone(&summary.uid), summary.ready.clone());
        let before = self.seen.insert(Arc::clone(name), now);
        let before = before
            .filter(|(uid, _)| *uid == summary.uid)
            .and_then(|(_, ready)| ready)
            .map_or(Ready::Never, |ready| Ready::from_status(&ready.status));
        let to = summary.ready.as_ref()?;
        (before != summary.readiness()).then(|| {
            let heard = self.ledger.heard(name);
            (
                before,
                Told::readiness(name, &summary.uid, before, to, heard),
            )
        })
    }

    fn next_write<'a>(
        &mut self,
        monitor: &'a Monitor,
    ) -> Option<Pin<Box<dyn Future<Output = Done> + Send + 'a>>> {
        if let Some(overdue) = self.docket.next(&self.ledger, &monitor.knobs) {
            return Some(Box::pin(monitor.say_unknown(overdue)));
        }
        let told = self.told.pop_front()?;
        Some(Box::pin(monitor.tell(told)))
    }

    fn done(&mut self, monitor: &Monitor, done: Done) {
        if let Done::Verdict(cluster, result) = done {
            self.docket.close(&cluster);
            monitor.metrics.written(result);
        }
    }

    /// Persists the last heartbeat times, including those loaded from the previous checkpoint.
    async fn keep(&mut self, monitor: &Monitor) {
        let times = checkpoint::encode(&self.ledger.times_heard());
        if monitor.store.state(checkpoint::NAME).as_ref() == Some(&times) {
            return;
        }
        let leader = monitor.client.leader();
        let kept = monitor.store.set_state_as(leader, checkpoint::NAME, times);
        if let Err(error) = kept.await {
            tracing::warn!(%error, "failed to persist last heartbeat times");
        }
    }
}
