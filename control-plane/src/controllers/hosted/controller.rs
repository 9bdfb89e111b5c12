//! The HostedCluster controller: decides when each cluster is reconciled, runs the reconcile, and records its events.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{auth::Clock, kind::Kind, loopback::Client};
use evenkeel_hosted::{
    provider::{Class, Cloud, CloudError, Clouds, Target},
    reconcile,
    reconcile::{Told, WriteError, turn},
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
    install::Installer,
    instrumented::{Notes, Watched},
    metrics::Metrics,
    rate_limit::Accounts,
    schedule::{Facts, Next, Place, wait},
    state::{Standing, Standings},
    writer::ApiLedger,
};
use crate::controllers::event::Note;

/// The timeout of a whole reconcile, including its writes. Each cloud call also has its own timeout.
const LONGEST: Duration = Duration::from_mins(5);
/// The minimum delay before a requeue that a reconcile requests.
const SHORTEST: Duration = Duration::from_secs(1);
/// The requeue delay after a reconcile that could not finish.
const AFTER_FAILURE: Duration = Duration::from_secs(30);
/// The cap on a cloud's `Retry-After`.
const LONGEST_ASKED: Duration = Duration::from_mins(15);
/// The retry delays for a rejected credential, because a new one takes minutes to propagate in a cloud. After these retries,
/// the controller waits for the Secret to change.
const UNKNOWN_YET: [Duration; 2] = [Duration::from_mins(1), Duration::from_mins(5)];
/// The maximum number of events per reconcile. The last one says how many more were omitted.
const EVENTS: usize = 20;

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
    pub metrics: Metrics,
    pub standings: Arc<Standings>,
    pub accounts: Accounts,
    pub installer: Installer,
}

/// A HostedCluster and its related state, as read at the start of a reconcile.
struct Look {
    object: Value,
    place: Place,
    facts: Facts,
    standing: Standing,
    secret: Option<Arc<Object>>,
}

impl Look {
    fn wait(&self) -> Option<Duration> {
        let attempted = self.standing.attempted.as_ref();
        wait(&self.facts, attempted, self.standing.next, Instant::now())
    }
}

/// The result of one reconcile attempt.
struct Went {
    turn: reconcile::Turn,
    ended: Result<(), WriteError>,
    notes: Notes,
    /// The object as last written, if it was written.
    left: Option<Value>,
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
            EventKind::Deleted => this.standings.remove(event.object.key.name()),
            _ => changes.add_all(this.put(&event.object)),
        };
        runtime.watch(self.kind.resource(), cluster_changed).await;
        let (this, changes) = (Arc::clone(self), queue.clone());
        let secret_changed = move |event: &Event| {
            let key = &event.object.key;
            changes.add_all(this.standings.users(&SecretName {
                namespace: key.namespace().unwrap_or_default().to_owned(),
                name: key.name().to_owned(),
            }));
        };
        runtime.watch(self.secrets.resource(), secret_changed).await;
        queue
    }

    async fn reconcile(&self, name: Arc<str>) -> ReconcileResult {
        let Some(look) = self.look(&name) else {
            return ReconcileResult::Done;
        };
        match look.wait() {
            None => return ReconcileResult::Done,
            Some(wait) if !wait.is_zero() => return ReconcileResult::RequeueAfter(wait),
            Some(_) => {}
        }
        let account = look.place.account;
        let pause = self.accounts.pause(&account);
        if !pause.is_zero() {
            return ReconcileResult::RequeueAfter(pause);
        }
        let Some(_permit) = self.accounts.enter(&account, look.standing.slow).await else {
            return ReconcileResult::Done;
        };
        // The wait for a permit can be long, so read the cluster again.
        let Some(look) = self.look(&name) else {
            return ReconcileResult::Done;
        };
        if look.place.account != account {
            return ReconcileResult::RequeueAfter(Duration::ZERO);
        }
        let standing = self.take(&name, &look).await;
        match standing.next {
            Next::At(at) => {
                ReconcileResult::RequeueAfter(at.saturating_duration_since(Instant::now()))
            }
            Next::WhenTold => ReconcileResult::Done,
        }
    }
}

impl Controller {
    /// Records a cluster in the state table. Returns its name, or `None` if it cannot be decoded.
    fn put(&self, object: &Object) -> Option<Arc<str>> {
        let name: Arc<str> = object.key.name().into();
        let value = serde_json::from_slice::<Value>(&object.json).ok();
        let read = value.and_then(|value| Some((Place::of(&value)?, value)));
        let Some((place, value)) = read else {
            tracing::warn!(hosted = %name, "failed to decode HostedCluster, ignoring it");
            self.standings.remove(&name);
            return None;
        };
        let status = &value["status"];
        let refreshed = status["lastRefreshTime"].as_str();
        let conflicts = status["conflicts"].as_array().map_or(0, Vec::len);
        self.standings.put(
            &name,
            &value["metadata"]["uid"].as_str().unwrap_or_default().into(),
            place,
            refreshed.and_then(|time| time.parse().ok()),
            conflicts,
            (self.clock)(),
        );
        Some(name)
    }

    fn look(&self, name: &str) -> Option<Look> {
        let object = self
            .store
            .get(&Key::new(self.kind.resource(), None, name))?;
        let object = serde_json::from_slice::<Value>(&object.json).ok()?;
        let place = Place::of(&object)?;
        let secret = place.secret.as_ref();
        let secret = secret.and_then(|secret| self.store.get(&secret.key()));
        let facts = Facts::of(&object, secret.as_ref().map(|secret| secret.revision));
        let pending = facts.is_pending(&object);
        let standing = self
            .standings
            .standing(name, pending, self.interval, (self.clock)())?;
        Some(Look {
            object,
            place,
            facts,
            standing,
            secret,
        })
    }

    /// Reconciles a cluster and installs its agent. Returns the new sync state, which it has already stored.
    async fn take(&self, name: &str, look: &Look) -> Standing {
        let now = (self.clock)();
        let notes = Arc::new(Mutex::new(Notes::default()));
        let mut went = self.pass(look, &notes).await;
        if went.ended.is_ok() && went.notes.observed {
            let object = went.left.as_ref().unwrap_or(&look.object);
            let connect = || self.connect(look, &notes);
            let seen_to = self.installer.see_to(object, connect, now).await;
            went.left = seen_to.or(went.left);
        }
        for told in &went.turn.told {
            self.metrics.told(look.place.provider, told.reason);
        }
        self.tell(name, &look.facts.uid, &went.turn.told).await;
        if let Err(error) = &went.ended
            && *error != WriteError::Overtaken
        {
            tracing::warn!(hosted = name, %error, "failed to reconcile HostedCluster");
        }
        let account = &look.place.account;
        if let Some(asked) = went.notes.throttled {
            self.metrics.throttled(look.place.provider);
            let pause = self
                .accounts
                .throttled(account, asked, rand::random::<f64>());
            tracing::info!(
                hosted = name,
                provider = look.place.provider.name(),
                ?pause,
                "throttled by the cloud, backing off for this account and region"
            );
        } else if went.notes.answered {
            self.accounts.answered(account);
        }
        let before = look.standing.attempted.as_ref();
        let is_same = before.is_some_and(|before| before.secret == look.facts.secret);
        let refusals = match (went.notes.refused, is_same) {
            (false, _) => 0,
            (true, false) => 1,
            (true, true) => look.standing.refusals + 1,
        };
        let standing = Standing {
            next: self.next(look, &went, refusals),
            refusals,
            attempted: Some(match &went.left {
                Some(left) => Facts::of(left, look.facts.secret),
                None => look.facts.clone(),
            }),
            slow: went.notes.timed_out,
        };
        let refreshed = went.notes.observed.then_some(now);
        self.standings.keep(name, standing.clone(), refreshed);
        standing
    }

    async fn pass(&self, look: &Look, notes: &Arc<Mutex<Notes>>) -> Went {
        let cloud = self.connect(look, notes);
        let mut ledger = ApiLedger {
            client: self.client.clone(),
            kind: Arc::clone(&self.kind),
            left: None,
        };
        let token = Uuid::new_v4().to_string();
        let pass = turn(
            look.object.clone(),
            cloud,
            &mut ledger,
            &token,
            (self.clock)(),
        );
        let (turn, ended) = tokio::time::timeout(LONGEST, pass)
            .await
            .unwrap_or_else(|_| {
                let words = format!("timed out after {} s", LONGEST.as_secs());
                (reconcile::Turn::default(), Err(WriteError::Failed(words)))
            });
        let notes = notes.lock().clone();
        Went {
            turn,
            ended,
            notes,
            left: ledger.left,
        }
    }

    fn connect(
        &self,
        look: &Look,
        notes: &Arc<Mutex<Notes>>,
    ) -> Result<Box<dyn Cloud>, CloudError> {
        let provider = look.place.provider;
        let credential = look.place.secret.as_ref();
        let credential = credential
            .map(|name| credentials::data(provider, name, look.secret.as_deref()))
            .transpose();
        let inner = credential.and_then(|credential| {
            self.clouds.connect(&Target {
                provider,
                config: look.object["spec"][provider.config_field()].clone(),
                credential,
            })
        });
        let inner = inner.inspect_err(|error| {
            notes.lock().refused = error.class == Class::Credentials;
        })?;
        Ok(Box::new(Watched {
            inner,
            provider,
            metrics: self.metrics.clone(),
            notes: Arc::clone(notes),
        }))
    }

    /// Returns when a cluster is reconciled next: at its slot, or sooner if the reconcile requested it, but never before the
    /// cloud's `Retry-After` has passed.
    fn next(&self, look: &Look, went: &Went, refusals: usize) -> Next {
        if refusals > 0 && look.place.secret.is_some() {
            let wait = UNKNOWN_YET.get(refusals - 1);
            return wait.map_or(Next::WhenTold, |wait| Next::At(Instant::now() + *wait));
        }
        let slot = self
            .standings
            .until(&look.facts.uid, self.interval, (self.clock)());
        let again = match &went.ended {
            Ok(()) => went.turn.again.map(|again| again.max(SHORTEST)),
            Err(WriteError::Overtaken) => Some(SHORTEST),
            Err(WriteError::Failed(_)) => Some(AFTER_FAILURE),
        };
        let asked = went.notes.retry_after.unwrap_or_default();
        let wait = again.map_or(slot, |again| again.min(slot));
        Next::At(Instant::now() + wait.max(asked.min(LONGEST_ASKED)))
    }

    async fn tell(&self, name: &str, uid: &str, told: &[Told]) {
        let left = told.len().saturating_sub(EVENTS);
        for (i, told) in told.iter().take(EVENTS).enumerate() {
            let mut message = told.message.clone();
            if i + 1 == EVENTS && left > 0 {
                message = format!("{message}; and {left} more");
            }
            let api_version = format!("{GROUP}/{VERSION}");
            let note = Note {
                api_version: &api_version,
                kind: HostedCluster::KIND,
                name,
                uid,
                component: "hosted-sync",
                reason: told.reason,
                key: &format!("{}/{message}", told.reason),
                message: &message,
                warning: told.warning,
            };
            let written = note.write(&self.client, &self.events, (self.clock)());
            if let Err(failure) = written.await {
                tracing::warn!(hosted = name, reason = told.reason, error = %failure.message, "failed to record event");
            }
        }
    }
}
