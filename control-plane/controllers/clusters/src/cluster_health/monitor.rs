//! The cluster monitor's loop: collects heartbeats, checks all clusters every period, and writes conditions and events.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{kind::Kind, loopback::Client, status::StatusError};
use evenkeel_control_plane_common::{
    cache::{
        fleet::{self, ClusterSummary, Fleet},
        readiness::Ready,
    },
    clock::{self, Stopwatch},
};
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
    conditions::ReadyEvent,
    evaluate::MonitorConfig,
    heartbeats::Heartbeats,
    metrics::{Metrics, WriteResult},
    pending::PendingUpdates,
    relay::{RelayTiming, RelayedHeartbeats},
    tracker::{HeartbeatTracker, Overdue},
};

/// The interval at which the loop collects heartbeats and cluster changes, and detects its own pauses.
const TICK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which the last heartbeat times are persisted.
const CHECKPOINT_INTERVAL: Duration = Duration::from_mins(1);
/// The maximum number of concurrent writes. Concurrent writes share group commits.
const MAX_CONCURRENT_WRITES: usize = 64;
/// The maximum number of queued events. Further ones are dropped, but their transitions still show in conditions and metrics.
const MAX_QUEUED_EVENTS: usize = 20_000;

/// The cluster monitor, which runs on the leader.
pub struct Monitor {
    /// This process's name among the replicas that share the store.
    pub replica: Arc<str>,
    pub store: Store,
    pub client: Client,
    pub clusters: Arc<Kind>,
    pub events: Arc<Kind>,
    pub fleet: Arc<Fleet>,
    pub heartbeats: Arc<Heartbeats>,
    pub stopwatch: Stopwatch,
    pub config: MonitorConfig,
    pub metrics: Metrics,
}

/// A write that has finished.
enum FinishedWrite {
    Condition(Arc<str>, WriteResult),
    Event,
}

type InFlightWrites<'a> =
    FuturesUnordered<Pin<Box<dyn Future<Output = FinishedWrite> + Send + 'a>>>;

impl Monitor {
    /// Monitors clusters until `stop` is cancelled. Every existing cluster starts with a fresh grace period.
    pub async fn run(&self, stop: CancellationToken) {
        let mut state = MonitorState::new(self);
        let mut in_flight = InFlightWrites::new();
        let mut ticks = tokio::time::interval(TICK_INTERVAL.min(self.config.period));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            while in_flight.len() < MAX_CONCURRENT_WRITES {
                let Some(write) = state.next_write(self) else {
                    break;
                };
                in_flight.push(write);
            }
            tokio::select! {
                () = stop.cancelled() => break,
                _ = ticks.tick() => state.tick(self).await,
                Some(done) = in_flight.next(), if !in_flight.is_empty() => state.finish_write(self, done),
            }
        }
        while in_flight.next().await.is_some() {}
        state.save_checkpoint(self).await;
    }

    /// Sets the Ready condition to Unknown, unless the cluster has sent a heartbeat or changed in the meantime.
    async fn set_unknown(&self, overdue: Overdue) -> FinishedWrite {
        let result = self.try_set_unknown(&overdue).await;
        let result = result.unwrap_or_else(|error| {
            tracing::warn!(cluster = %overdue.cluster, error = %error.message, "failed to set Ready condition to Unknown");
            WriteResult::Failed
        });
        FinishedWrite::Condition(overdue.cluster, result)
    }

    async fn try_set_unknown(&self, overdue: &Overdue) -> Result<WriteResult, StatusError> {
        let key = Key::new(fleet::resource(), None, &overdue.cluster);
        if self.heartbeats.has(&overdue.cluster) {
            return Ok(WriteResult::Overtaken);
        }
        let Some(object) = self.store.get(&key) else {
            return Ok(WriteResult::Overtaken);
        };
        let internal = |error: serde_json::Error| StatusError::internal(error.to_string());
        let mut value: Value = serde_json::from_slice(&object.json).map_err(internal)?;
        let cluster: Cluster = serde_json::from_slice(&object.json).map_err(internal)?;
        let current = cluster
            .condition(well_known::READY)
            .map_or(Ready::Never, |ready| Ready::from_status(&ready.status));
        if current == Ready::Unknown {
            return Ok(WriteResult::Overtaken);
        }
        let unknown = conditions::unknown(
            overdue.cause,
            overdue.heartbeat_age,
            overdue.last_heartbeat,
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
                    reason = overdue.cause.reason(),
                    heartbeat_age = %humantime::format_duration(Duration::from_secs(overdue.heartbeat_age.as_secs())),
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

    async fn record_event(&self, event: ReadyEvent) -> FinishedWrite {
        let record = event.record();
        let written = record.write(&self.client, &self.events, clock::now());
        if let Err(failure) = written.await {
            tracing::warn!(cluster = %event.cluster, reason = event.reason, error = %failure.message, "failed to record event");
        }
        FinishedWrite::Event
    }
}

/// The mutable state of the loop.
struct MonitorState {
    tracker: HeartbeatTracker,
    changed: WorkQueue<Arc<str>>,
    /// The UID and the last observed Ready condition of each cluster.
    seen: HashMap<Arc<str>, (Arc<str>, Option<Condition>)>,
    /// The last heartbeat times from the previous leader's checkpoint.
    checkpointed: BTreeMap<String, Timestamp>,
    next_check: Duration,
    next_checkpoint: Duration,
    pending: PendingUpdates,
    queued_events: VecDeque<ReadyEvent>,
    relayed: RelayedHeartbeats,
}

impl MonitorState {
    fn new(monitor: &Monitor) -> Self {
        let now = monitor.stopwatch.read();
        let mut tracker = HeartbeatTracker::new(TICK_INTERVAL.min(monitor.config.period));
        tracker.advance(now);
        let checkpointed = monitor
            .store
            .state(checkpoint::NAME)
            .map_or_default(|text| checkpoint::decode(&text));
        let mut state = Self {
            tracker,
            changed: monitor.fleet.subscribe(),
            seen: HashMap::new(),
            checkpointed,
            next_check: now + monitor.config.period,
            next_checkpoint: now + CHECKPOINT_INTERVAL,
            pending: PendingUpdates::default(),
            queued_events: VecDeque::new(),
            relayed: RelayedHeartbeats::default(),
        };
        state.take_changes(monitor, now, false);
        state
    }

    async fn tick(&mut self, monitor: &Monitor) {
        let now = monitor.stopwatch.read();
        let lateness = self.tracker.advance(now);
        monitor.metrics.record_tick(lateness, self.tracker.pause());
        if !self.tracker.pause().is_zero() {
            let paused = humantime::format_duration(Duration::from_millis(
                u64::try_from(lateness.as_millis()).unwrap_or(u64::MAX),
            ));
            tracing::warn!(%paused, "control plane process was stalled; the pause does not count towards heartbeat age");
        }
        self.take_changes(monitor, now, true);
        let wall = clock::now();
        let timing = RelayTiming::of(&monitor.config);
        let relayed = self
            .relayed
            .take(&monitor.replica, &monitor.store.notices(), now, &timing);
        for (cluster, at) in monitor.heartbeats.take().into_iter().chain(relayed) {
            let ago = jiff::SignedDuration::try_from(now.saturating_sub(at)).unwrap_or_default();
            let last_heartbeat = wall.checked_sub(ago).unwrap_or(wall);
            self.tracker.record_heartbeat(&cluster, at, last_heartbeat);
            monitor.fleet.hear(&cluster, now.saturating_sub(at));
        }
        if now >= self.next_check {
            self.next_check = now + monitor.config.period;
            self.check_clusters(monitor, now);
        }
        if now >= self.next_checkpoint {
            self.next_checkpoint = now + CHECKPOINT_INTERVAL;
            self.save_checkpoint(monitor).await;
        }
    }

    fn check_clusters(&mut self, monitor: &Monitor, began: Duration) {
        self.pending.enqueue_overdue(&self.tracker, &monitor.config);
        let took = monitor.stopwatch.read().saturating_sub(began);
        monitor.metrics.record_check(&self.tracker.counts(), took);
    }

    /// Updates the tracker with the clusters that changed. With `emit_events`, Ready transitions are recorded as events.
    fn take_changes(&mut self, monitor: &Monitor, now: Duration, emit_events: bool) {
        for name in self.changed.take() {
            let Some(summary) = monitor.fleet.get(&name) else {
                self.tracker.forget(&name);
                self.seen.remove(&name);
                continue;
            };
            let last_heartbeat = self.checkpointed.get(name.as_ref()).copied();
            self.tracker
                .observe(&name, summary.health_state(), now, last_heartbeat);
            if let Some((before, event)) =
                self.observe_ready(&name, &summary).filter(|_| emit_events)
            {
                monitor
                    .metrics
                    .record_transition(before, summary.readiness());
                if self.queued_events.len() < MAX_QUEUED_EVENTS {
                    self.queued_events.push_back(event);
                }
            }
        }
    }

    /// Stores a cluster's Ready condition. If its status changed, returns the previous status and the event to record.
    fn observe_ready(
        &mut self,
        name: &Arc<str>,
        summary: &ClusterSummary,
    ) -> Option<(Ready, ReadyEvent)> {
        let now = (Arc::clone(&summary.uid), summary.ready.clone());
        let before = self.seen.insert(Arc::clone(name), now);
        let before = before
            .filter(|(uid, _)| *uid == summary.uid)
            .and_then(|(_, ready)| ready)
            .map_or(Ready::Never, |ready| Ready::from_status(&ready.status));
        let to = summary.ready.as_ref()?;
        (before != summary.readiness()).then(|| {
            let last_heartbeat = self.tracker.last_heartbeat(name);
            (
                before,
                ReadyEvent::readiness(name, &summary.uid, before, to, last_heartbeat),
            )
        })
    }

    fn next_write<'a>(
        &mut self,
        monitor: &'a Monitor,
    ) -> Option<Pin<Box<dyn Future<Output = FinishedWrite> + Send + 'a>>> {
        if let Some(overdue) = self.pending.next(&self.tracker, &monitor.config) {
            return Some(Box::pin(monitor.set_unknown(overdue)));
        }
        let event = self.queued_events.pop_front()?;
        Some(Box::pin(monitor.record_event(event)))
    }

    fn finish_write(&mut self, monitor: &Monitor, done: FinishedWrite) {
        if let FinishedWrite::Condition(cluster, result) = done {
            self.pending.finish(&cluster);
            monitor.metrics.record_write(result);
        }
    }

    /// Persists the last heartbeat times, including those loaded from the previous checkpoint.
    async fn save_checkpoint(&mut self, monitor: &Monitor) {
        let times = checkpoint::encode(&self.tracker.last_heartbeats());
        if monitor.store.state(checkpoint::NAME).as_ref() == Some(&times) {
            return;
        }
        let leader = monitor.client.leader();
        let saved = monitor.store.set_state_as(leader, checkpoint::NAME, times);
        if let Err(error) = saved.await {
            tracing::warn!(%error, "failed to persist last heartbeat times");
        }
    }
}
