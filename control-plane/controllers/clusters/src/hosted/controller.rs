//! The HostedCluster controller: decides when each cluster is reconciled, runs the reconcile, and records its events.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{auth::Clock, kind::Kind, loopback::Client};
use evenkeel_control_plane_common::cache::fleet;
use evenkeel_control_plane_common::event::EventRecord;
use evenkeel_hosted::{
    provider::{Class, Cloud, CloudError, Clouds, Target},
    reconcile,
    reconcile::{Context, HostedEvent, WriteError, last_revision, pending_harm, reconcile},
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::hosted::{GROUP, HostedCluster, VERSION};
use evenkeel_store::{Event, EventKind, Key, Object, Store};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    credentials,
    credentials::SecretName,
    fleet::HostedFleet,
    install::Installer,
    instrumented::{CloudFeedback, InstrumentedCloud},
    metrics::Metrics,
    rate_limit::AccountLimiter,
    schedule::{CloudRef, NextSync, Triggers, wait},
    state::{SyncState, SyncStates},
    writer::ApiWriter,
};
use crate::restore::RETURN_TIME;

/// The timeout of a whole reconcile, including its writes. Each cloud call also has its own timeout.
const RECONCILE_TIMEOUT: Duration = Duration::from_mins(5);
/// The minimum delay before a requeue that a reconcile requests.
const MIN_REQUEUE: Duration = Duration::from_secs(1);
/// The requeue delay after a reconcile that could not finish.
const FAILURE_REQUEUE: Duration = Duration::from_secs(30);
/// The cap on a cloud's `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_mins(15);
/// The retry delays for a rejected credential, because a new one takes minutes to propagate in a cloud. After these retries,
/// the controller waits for the Secret to change.
const CREDENTIAL_RETRIES: [Duration; 2] = [Duration::from_mins(1), Duration::from_mins(5)];
/// The maximum number of events per reconcile. The last one says how many more were omitted.
const MAX_EVENTS: usize = 20;

/// Reconciles HostedClusters with their clouds.
pub struct Controller {
    pub store: Store,
    pub client: Client,
    pub kind: Arc<Kind>,
    pub events: Arc<Kind>,
    pub secrets: Arc<Kind>,
    pub clouds: Arc<dyn Clouds>,
    pub clock: Clock,
    /// The interval between two refreshes of a cluster from its cloud.
    pub interval: Duration,
    /// Whether the deletion of a cloud's cluster waits for a confirmation.
    pub confirms_deletion: bool,
    pub metrics: Metrics,
    pub states: Arc<SyncStates>,
    pub limiter: AccountLimiter,
    pub installer: Installer,
    pub fleet: Arc<fleet::Fleet>,
    pub started: Instant,
}

/// A HostedCluster and its related state, as read at the start of a reconcile.
struct Snapshot {
    object: Value,
    cloud_ref: CloudRef,
    triggers: Triggers,
    state: SyncState,
    secret: Option<Arc<Object>>,
}

impl Snapshot {
    fn wait(&self) -> Option<Duration> {
        let attempted = self.state.attempted.as_ref();
        wait(&self.triggers, attempted, self.state.next, Instant::now())
    }
}

/// The result of one reconcile attempt.
struct Attempt {
    outcome: reconcile::ReconcileOutcome,
    result: Result<(), WriteError>,
    feedback: CloudFeedback,
    /// The object as last written, if it was written.
    written: Option<Value>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Arc<str>;
    const NAME: &'static str = "hosted";
    /// The limits are per cloud account. A limit here would let a throttled account keep the others waiting.
    const CONCURRENCY: usize = usize::MAX;
    /// A reconcile can wait for a cloud for minutes, and is safe to cancel at any point.
    const CANCEL_ON_STOP: bool = true;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        let queue = WorkQueue::default();
        let (this, changes) = (Arc::clone(self), queue.clone());
        let cluster_changed = move |event: &Event| match event.kind {
            EventKind::Deleted => this.states.remove(event.object.key.name()),
            _ => changes.add_all(this.put(&event.object)),
        };
        runtime.watch(self.kind.resource(), cluster_changed).await;
        let (this, changes) = (Arc::clone(self), queue.clone());
        let secret_changed = move |event: &Event| {
            let key = &event.object.key;
            changes.add_all(this.states.clusters_by_secret(&SecretName {
                namespace: key.namespace().unwrap_or_default().to_owned(),
                name: key.name().to_owned(),
            }));
        };
        runtime.watch(self.secrets.resource(), secret_changed).await;
        queue
    }

    async fn reconcile(&self, name: Arc<str>) -> ReconcileResult {
        let Some(snapshot) = self.snapshot(&name) else {
            return ReconcileResult::Done;
        };
        match snapshot.wait() {
            None => return ReconcileResult::Done,
            Some(wait) if !wait.is_zero() => return ReconcileResult::RequeueAfter(wait),
            Some(_) => {}
        }
        if self.is_stopped(&name) || self.awaits_witnesses(&snapshot.object) {
            return ReconcileResult::RequeueAfter(Duration::from_secs(5));
        }
        let account = snapshot.cloud_ref.account;
        let backoff = self.limiter.remaining_backoff(&account);
        if !backoff.is_zero() {
            return ReconcileResult::RequeueAfter(backoff);
        }
        let Some(_permit) = self.limiter.acquire(&account, snapshot.state.slow).await else {
            return ReconcileResult::Done;
        };
        // The wait for a permit can be long, so read the cluster again.
        let Some(snapshot) = self.snapshot(&name) else {
            return ReconcileResult::Done;
        };
        if snapshot.cloud_ref.account != account || self.is_stopped(&name) {
            return ReconcileResult::RequeueAfter(Duration::ZERO);
        }
        let state = self.sync_cluster(&name, &snapshot).await;
        match state.next {
            NextSync::At(at) => {
                ReconcileResult::RequeueAfter(at.saturating_duration_since(Instant::now()))
            }
            NextSync::OnChange => ReconcileResult::Done,
        }
    }
}

impl Controller {
    /// Records a cluster in the state table. Returns its name, or `None` if it cannot be decoded.
    fn put(&self, object: &Object) -> Option<Arc<str>> {
        let name: Arc<str> = object.key.name().into();
        let value = serde_json::from_slice::<Value>(&object.json).ok();
        let read = value.and_then(|value| Some((CloudRef::of(&value)?, value)));
        let Some((cloud_ref, value)) = read else {
            tracing::warn!(hosted = %name, "failed to decode HostedCluster, ignoring it");
            self.states.remove(&name);
            return None;
        };
        let status = &value["status"];
        let refreshed = status["lastRefreshTime"].as_str();
        let conflicting_fields = status["conflicts"].as_array().map_or(0, Vec::len);
        self.states.put(
            &name,
            &value["metadata"]["uid"].as_str().unwrap_or_default().into(),
            cloud_ref,
            refreshed.and_then(|time| time.parse().ok()),
            conflicting_fields,
            (self.clock)(),
        );
        Some(name)
    }

    fn snapshot(&self, name: &str) -> Option<Snapshot> {
        let object = self
            .store
            .get(&Key::new(self.kind.resource(), None, name))?;
        let object = serde_json::from_slice::<Value>(&object.json).ok()?;
        let cloud_ref = CloudRef::of(&object)?;
        let secret = cloud_ref.secret.as_ref();
        let secret = secret.and_then(|secret| self.store.get(&secret.key()));
        let triggers = Triggers::of(&object, secret.as_ref().map(|secret| secret.revision));
        let pending = triggers.is_pending(&object) || self.is_restored(&object);
        let state = self
            .states
            .state(name, pending, self.interval, (self.clock)())?;
        Some(Snapshot {
            object,
            cloud_ref,
            triggers,
            state,
            secret,
        })
    }

    /// Returns whether an emergency stop covers a cluster, and so its cloud.
    fn is_stopped(&self, name: &str) -> bool {
        !self.fleet.stops_of_hosted(name).is_empty()
    }

    /// Returns whether the store has been restored since the last reconcile that wrote a status.
    fn is_restored(&self, object: &Value) -> bool {
        let restore = self.store.timeline().restore;
        restore.is_some_and(|restore| last_revision(object) < restore.noticed)
    }

    /// Returns whether a harmful operation from before this start waits for the agents. Only they can tell that the store is a copy.
    fn awaits_witnesses(&self, object: &Value) -> bool {
        let written = object["metadata"]["resourceVersion"]
            .as_str()
            .and_then(|text| text.parse().ok());
        let has_agent = |name: &Arc<str>| {
            self.fleet
                .get(name)
                .is_some_and(|cluster| cluster.is_pulled())
        };
        self.started.elapsed() < RETURN_TIME
            && written < Some(self.store.timeline().start().0)
            && !self.is_restored(object)
            && self.fleet.names().iter().any(has_agent)
            && !pending_harm(object, (self.clock)()).is_empty()
    }

    /// Reconciles a cluster and installs its agent. Returns the new sync state, which it has already stored.
    async fn sync_cluster(&self, name: &str, snapshot: &Snapshot) -> SyncState {
        let now = (self.clock)();
        let feedback = Arc::new(Mutex::new(CloudFeedback::default()));
        let mut attempt = self.run_attempt(name, snapshot, &feedback).await;
        if attempt.result.is_ok() && attempt.feedback.observed {
            let object = attempt.written.as_ref().unwrap_or(&snapshot.object);
            let connect = || self.connect(snapshot, &feedback);
            let with_agent_status = self.installer.reconcile_agent(object, connect, now).await;
            attempt.written = with_agent_status.or(attempt.written);
        }
        for notice in &attempt.outcome.told {
            self.metrics
                .record_event(snapshot.cloud_ref.provider, notice.reason);
        }
        self.record_events(name, &snapshot.triggers.uid, &attempt.outcome.told)
            .await;
        if let Err(error) = &attempt.result
            && *error != WriteError::Overtaken
        {
            tracing::warn!(hosted = name, %error, "failed to reconcile HostedCluster");
        }
        let account = &snapshot.cloud_ref.account;
        if attempt.feedback.throttled {
            self.metrics.record_throttle(snapshot.cloud_ref.provider);
            let backoff = self.limiter.back_off(
                account,
                attempt.feedback.throttled_for,
                rand::random::<f64>(),
            );
            tracing::info!(
                hosted = name,
                provider = snapshot.cloud_ref.provider.name(),
                pause = ?backoff,
                "throttled by the cloud, backing off for this account and region"
            );
        } else if attempt.feedback.responded {
            self.limiter.reset_backoff(account);
        }
        let before = snapshot.state.attempted.as_ref();
        let is_same = before.is_some_and(|before| before.secret == snapshot.triggers.secret);
        let rejections = match (attempt.feedback.credential_rejected, is_same) {
            (false, _) => 0,
            (true, false) => 1,
            (true, true) => snapshot.state.rejections + 1,
        };
        let state = SyncState {
            next: self.next_sync(snapshot, &attempt, rejections),
            rejections,
            attempted: Some(match &attempt.written {
                Some(written) => Triggers::of(written, snapshot.triggers.secret),
                None => snapshot.triggers.clone(),
            }),
            slow: attempt.feedback.timed_out,
        };
        let refreshed = attempt.feedback.observed.then_some(now);
        self.states.update(name, state.clone(), refreshed);
        state
    }

    async fn run_attempt(
        &self,
        name: &str,
        snapshot: &Snapshot,
        feedback: &Arc<Mutex<CloudFeedback>>,
    ) -> Attempt {
        let cloud = self.connect(snapshot, feedback);
        let mut writer = ApiWriter {
            client: self.client.clone(),
            kind: Arc::clone(&self.kind),
            last_written: None,
        };
        let token = Uuid::new_v4().to_string();
        let fleet = HostedFleet {
            controller: self,
            name,
            provider: snapshot.cloud_ref.provider,
            object: &snapshot.object,
        };
        let context = Context {
            token: &token,
            now: (self.clock)(),
            revision: Some(self.store.revision().0),
            is_restored: self.is_restored(&snapshot.object),
            confirms_deletion: self.confirms_deletion,
            fleet: &fleet,
        };
        let pass = reconcile(snapshot.object.clone(), cloud, &mut writer, context);
        let (outcome, result) = tokio::time::timeout(RECONCILE_TIMEOUT, pass)
            .await
            .unwrap_or_else(|_| {
                let message = format!(
                    "the reconcile timed out after {} s",
                    RECONCILE_TIMEOUT.as_secs()
                );
                (
                    reconcile::ReconcileOutcome::default(),
                    Err(WriteError::Failed(message)),
                )
            });
        let feedback = feedback.lock().clone();
        Attempt {
            outcome,
            result,
            feedback,
            written: writer.last_written,
        }
    }

    fn connect(
        &self,
        snapshot: &Snapshot,
        feedback: &Arc<Mutex<CloudFeedback>>,
    ) -> Result<Box<dyn Cloud>, CloudError> {
        let provider = snapshot.cloud_ref.provider;
        let credential = snapshot.cloud_ref.secret.as_ref();
        let credential = credential
            .map(|name| credentials::data(provider, name, snapshot.secret.as_deref()))
            .transpose();
        let inner = credential.and_then(|credential| {
            self.clouds.connect(&Target {
                provider,
                config: snapshot.object["spec"][provider.config_field()].clone(),
                credential,
            })
        });
        let inner = inner.inspect_err(|error| {
            feedback.lock().credential_rejected = error.class == Class::Credentials;
        })?;
        Ok(Box::new(InstrumentedCloud {
            inner,
            provider,
            metrics: self.metrics.clone(),
            feedback: Arc::clone(feedback),
        }))
    }

    /// Returns when a cluster is reconciled next: at its slot, or sooner if the reconcile requested it, but never before the
    /// cloud's `Retry-After` has passed.
    fn next_sync(&self, snapshot: &Snapshot, attempt: &Attempt, rejections: usize) -> NextSync {
        if rejections > 0 && snapshot.cloud_ref.secret.is_some() {
            let wait = CREDENTIAL_RETRIES.get(rejections - 1);
            return wait.map_or(NextSync::OnChange, |wait| {
                NextSync::At(Instant::now() + *wait)
            });
        }
        let slot = self
            .states
            .until_slot(&snapshot.triggers.uid, self.interval, (self.clock)());
        let requeue = match &attempt.result {
            Ok(()) => attempt
                .outcome
                .again
                .map(|requeue| requeue.max(MIN_REQUEUE)),
            Err(WriteError::Overtaken) => Some(MIN_REQUEUE),
            Err(WriteError::Failed(_)) => Some(FAILURE_REQUEUE),
        };
        let retry_after = attempt.feedback.retry_after.unwrap_or_default();
        let wait = requeue.map_or(slot, |requeue| requeue.min(slot));
        NextSync::At(Instant::now() + wait.max(retry_after.min(MAX_RETRY_AFTER)))
    }

    async fn record_events(&self, name: &str, uid: &str, notice: &[HostedEvent]) {
        let omitted = notice.len().saturating_sub(MAX_EVENTS);
        for (i, notice) in notice.iter().take(MAX_EVENTS).enumerate() {
            let mut message = notice.message.clone();
            if i + 1 == MAX_EVENTS && omitted > 0 {
                message = format!("{message}; and {omitted} more");
            }
            let api_version = format!("{GROUP}/{VERSION}");
            let record = EventRecord {
                api_version: &api_version,
                kind: HostedCluster::KIND,
                name,
                uid,
                component: "hosted-sync",
                reason: notice.reason,
                key: &format!("{}/{message}", notice.reason),
                message: &message,
                warning: notice.warning,
            };
            let written = record.write(&self.client, &self.events, (self.clock)());
            if let Err(failure) = written.await {
                tracing::warn!(hosted = name, reason = notice.reason, error = %failure.message, "failed to record event");
            }
        }
    }
}
