//! Probes every push-mode cluster once per period and writes its status. After its first successful probe, a cluster gets an
//! [`EmbeddedAgent`], which collects the rest of the status and applies its Works.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{Server, kind::Kind, loopback::Client, patch::merge, status::Failure};
use evenkeel_member::status::{probe::probe, report::Report};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    cluster::Cluster,
    health,
    health::{Debounce, Observation, Published, Thresholds, debounce::standing_for},
    well_known::READY,
};
use evenkeel_store::{Key, Object, Store};
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use serde_json::Value;
use tokio::time::Instant;

use super::{
    connection::{Credentials, Reach, ReachError, is_push},
    member::Resident,
};
use crate::{
    cache::{fleet, fleet::Fleet},
    clock,
};

/// The maximum number of concurrent probes. It is high, so that a thousand clusters that time out delay no others.
const CONCURRENCY: usize = 2_000;
/// The probe period while a newly connected cluster's status is still being collected.
const SOON: Duration = Duration::from_secs(1);

/// The probe settings. The defaults are the same as the agent's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Knobs {
    pub period: Duration,
    pub timeout: Duration,
    pub success_threshold: Duration,
    pub failure_threshold: Duration,
}

impl Default for Knobs {
    fn default() -> Self {
        Self {
            period: Duration::from_secs(10),
            timeout: Duration::from_secs(5),
            success_threshold: Duration::from_secs(30),
            failure_threshold: Duration::from_secs(30),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Outcome {
    outcome: &'static str,
}

/// The metrics of push mode.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    probes: Family<Outcome, Counter>,
    members: evenkeel_member::metrics::Metrics,
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "evenkeel_push_probes",
            "Health probes of push-mode clusters, by outcome",
            self.probes.clone(),
        );
        let registry = registry.sub_registry_with_prefix("evenkeel_push");
        self.members.register_counters(registry);
    }
}

/// The controller that probes push-mode clusters.
pub struct Prober {
    pub server: Arc<Server>,
    pub store: Store,
    pub client: Client,
    pub clusters: Arc<Kind>,
    pub fleet: Arc<Fleet>,
    pub knobs: Knobs,
    pub metrics: Metrics,
    began: Instant,
    watched: Mutex<HashMap<Arc<str>, Watched>>,
}

/// The state of a cluster between probes.
struct Watched {
    uid: String,
    debounce: Debounce,
    /// When the prober first saw the cluster. `before` is the age of its Ready condition at that time. The debouncer's clock
    /// starts at that condition's last transition, so that no time is negative.
    since: Instant,
    before: Duration,
    /// The time of the last probe and the connection settings that it used.
    probed: Option<(Instant, Result<Reach, ReachError>)>,
    connection: Option<Connection>,
}

/// A client and the settings from which it was built.
struct Connection {
    reach: Reach,
    credentials: Credentials,
    client: kube::Client,
    /// The in-process agent, which starts after the first successful probe.
    resident: Option<Resident>,
}

impl Watched {
    fn resident(&self) -> Option<&Resident> {
        self.connection.as_ref()?.resident.as_ref()
    }

    /// Returns the current probe period of this cluster.
    fn pace(&self, period: Duration) -> Duration {
        match self.resident() {
            Some(resident) if resident.settles() => period.min(SOON),
            _ => period,
        }
    }

    fn begin(cluster: &Cluster, uid: String) -> Self {
        let condition = cluster.condition(READY);
        let now = clock::now();
        let before = condition.map_or(Duration::ZERO, |ready| standing_for(ready, now));
        Self {
            uid,
            debounce: Debounce::resume(condition.map(Published::of), before, before),
            since: Instant::now(),
            before,
            probed: None,
            connection: None,
        }
    }
}

impl evenkeel_runtime::Controller for Prober {
    type Key = Arc<str>;
    const NAME: &'static str = "push";
    const CONCURRENCY: usize = CONCURRENCY;

    async fn start(self: &Arc<Self>, _: &Runtime) -> WorkQueue<Self::Key> {
        self.fleet.subscribe()
    }

    async fn reconcile(&self, name: Arc<str>) -> ReconcileResult {
        let found = self.store.get(&Key::new(fleet::resource(), None, &name));
        let cluster = found.as_ref().and_then(|object| read(object));
        let (Some(object), Some(cluster)) = (found, cluster) else {
            self.watched.lock().remove(&name);
            return ReconcileResult::Done;
        };
        // A terminating cluster is still served until it is gone, because its member objects must be deleted first.
        if !is_push(&cluster.spec) {
            self.watched.lock().remove(&name);
            return ReconcileResult::Done;
        }
        let known = self.watched.lock().remove(&name);
        let uid = cluster.metadata.uid.clone().unwrap_or_default();
        let mut watched = match known.filter(|watched| watched.uid == uid) {
            Some(watched) => watched,
            None => Watched::begin(&cluster, uid),
        };
        let reach = Reach::of(&cluster.spec);
        let wait = self.wait(&name, &reach, &watched);
        let next = if wait.is_zero() {
            watched.probed = Some((Instant::now(), reach.clone()));
            self.look(&name, &cluster, &object, reach, &mut watched)
                .await;
            watched.pace(self.knobs.period)
        } else {
            wait
        };
        self.watched.lock().insert(name, watched);
        ReconcileResult::RequeueAfter(next)
    }
}

impl Prober {
    pub fn new(
        server: Arc<Server>,
        store: Store,
        client: Client,
        clusters: Arc<Kind>,
        fleet: Arc<Fleet>,
        knobs: Knobs,
        metrics: Metrics,
    ) -> Self {
        Self {
            server,
            store,
            client,
            clusters,
            fleet,
            knobs,
            metrics,
            began: Instant::now(),
            watched: Mutex::default(),
        }
    }

    /// Returns the delay until a cluster's next probe. The clusters that exist at startup are spread over the first period. A
    /// cluster whose connection settings have changed is probed at once.
    fn wait(&self, name: &str, reach: &Result<Reach, ReachError>, watched: &Watched) -> Duration {
        let period = watched.pace(self.knobs.period);
        match &watched.probed {
            Some((at, before)) if before == reach => period.saturating_sub(at.elapsed()),
            None if watched.since.duration_since(self.began) < period => {
                let mut hasher = DefaultHasher::new();
                name.hash(&mut hasher);
                let share = (hasher.finish() % 1_000) as f64 / 1_000.0;
                period.mul_f64(share).saturating_sub(self.began.elapsed())
            }
            _ => Duration::ZERO,
        }
    }

    async fn look(
        &self,
        name: &str,
        cluster: &Cluster,
        object: &Object,
        reach: Result<Reach, ReachError>,
        watched: &mut Watched,
    ) {
        let client = reach.and_then(|reach| self.connect(reach, watched));
        let observation = match client {
            Ok(client) => probe(&client, self.knobs.timeout).await,
            Err(error) => Observation::Unreachable(error.to_string()),
        };
        let outcome = if observation.is_healthy() {
            "ok"
        } else {
            "failed"
        };
        self.metrics
            .probes
            .get_or_create(&Outcome { outcome })
            .inc();
        if observation.is_healthy()
            && let Some(connection) = &mut watched.connection
            && connection.resident.is_none()
        {
            connection.resident = Some(Resident::begin(
                &self.server,
                cluster,
                connection.client.clone(),
                self.knobs.period,
                self.metrics.members.clone(),
            ));
        }
        if let Err(failure) = self.publish(cluster, object, &observation, watched).await {
            tracing::warn!(cluster = name, error = %failure.message, "failed to update cluster status");
        }
    }

    /// Returns the cached client, or a new one if the spec or the Secret has changed.
    fn connect(&self, reach: Reach, watched: &mut Watched) -> Result<kube::Client, ReachError> {
        let secret = self
            .store
            .get(&reach.secret())
            .and_then(|object| serde_json::from_slice::<Value>(&object.json).ok());
        let credentials = reach.credentials(secret.as_ref())?;
        if let Some(known) = &watched.connection
            && known.reach == reach
            && known.credentials == credentials
        {
            return Ok(known.client.clone());
        }
        let client = reach.client(&credentials, self.knobs.timeout)?;
        watched.connection = Some(Connection {
            reach,
            credentials,
            client: client.clone(),
            resident: None,
        });
        Ok(client)
    }

    /// Writes the Ready condition and the rest of the collected status, if they have changed.
    async fn publish(
        &self,
        cluster: &Cluster,
        object: &Object,
        observation: &Observation,
        watched: &mut Watched,
    ) -> Result<(), Failure> {
        let standing = cluster.condition(READY);
        let decision = watched.debounce.observe(
            observation,
            standing.map(Published::of),
            Thresholds {
                success: self.knobs.success_threshold,
                failure: self.knobs.failure_threshold,
            },
            watched.before + watched.since.elapsed(),
        );
        let now = clock::now();
        let ready = health::ready(observation, decision, standing, now);
        let known = watched.resident();
        let report =
            known.map_or_else(Report::default, |known| known.findings.report(cluster, now));
        let report = Report {
            ready: Some(ready),
            ..report
        };
        let Some(change) = report.patch(cluster, false) else {
            if let Some(resident) = known {
                resident.tell(cluster.clone());
            }
            return Ok(());
        };
        let internal = |error: serde_json::Error| Failure::internal(error.to_string());
        let value: Value = serde_json::from_slice(&object.json).map_err(internal)?;
        let value = merge::apply(&value, change);
        // The update is conditional on the revision that was read. After a conflict, the next probe writes again.
        match self.client.update_status(&self.clusters, None, value).await {
            Ok(written) => {
                if let Some(resident) = known
                    && let Ok(cluster) = serde_json::from_value(written)
                {
                    resident.tell(cluster);
                }
                Ok(())
            }
            Err(failure) if matches!(failure.code.as_u16(), 404 | 409) => Ok(()),
            Err(failure) => Err(failure),
        }
    }
}

fn read(object: &Object) -> Option<Cluster> {
    serde_json::from_slice(&object.json).ok()
}
