//! Probes every push-mode cluster once per period and writes its status. After its first successful probe, a cluster gets an
//! [`EmbeddedAgent`], which collects the rest of the status and applies its Works.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{Server, kind::Kind, loopback::Client, patch::merge, status::StatusError};
use evenkeel_control_plane_common::{
    cache::fleet::{self, Fleet},
    clock,
};
use evenkeel_control_plane_identity::registration::ClusterIndex;
use evenkeel_member::status::{probe::probe, report::StatusReport};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    cluster::Cluster,
    health,
    health::{Debounce, Observation, Published, Thresholds, debounce::time_since_transition},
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
    connection::{ConnectionConfig, ConnectionError, Credentials, is_push},
    identity::IdentityError,
    member::EmbeddedAgent,
};

/// The maximum number of concurrent probes. It is high, so that a thousand clusters that time out delay no others.
const CONCURRENCY: usize = 2_000;
/// The probe period while a newly connected cluster's status is still being collected.
const WARM_UP_PERIOD: Duration = Duration::from_secs(1);

/// The probe settings. The defaults are the same as the agent's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeConfig {
    pub period: Duration,
    pub timeout: Duration,
    pub success_threshold: Duration,
    pub failure_threshold: Duration,
}

impl Default for ProbeConfig {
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
    pub config: ProbeConfig,
    pub metrics: Metrics,
    pub(super) cluster_index: Arc<ClusterIndex>,
    /// The name and the UID of the Cluster for which each member's ID was first read.
    pub(super) assigned_ids: Mutex<HashMap<String, (String, String)>>,
    began: Instant,
    states: Mutex<HashMap<Arc<str>, ProbeState>>,
}

/// The state of a cluster between probes.
struct ProbeState {
    uid: String,
    debounce: Debounce,
    /// When the prober first saw the cluster. `before` is the age of its Ready condition at that time. The debouncer's clock
    /// starts at that condition's last transition, so that no time is negative.
    since: Instant,
    before: Duration,
    /// The time of the last probe and the connection settings that it used.
    probed: Option<(Instant, Result<ConnectionConfig, ConnectionError>)>,
    connection: Option<Connection>,
    /// Whether this process has observed the cluster. One that is healthy at first sight has recovered during an outage of the control
    /// plane, and would be evicted if it had to wait for the success threshold.
    is_observed: bool,
}

/// A client and the settings from which it was built.
struct Connection {
    settings: ConnectionConfig,
    credentials: Credentials,
    client: kube::Client,
    /// The in-process agent, which starts after the first successful probe.
    agent: Option<EmbeddedAgent>,
}

impl ProbeState {
    fn agent(&self) -> Option<&EmbeddedAgent> {
        self.connection.as_ref()?.agent.as_ref()
    }

    /// Returns the current probe period of this cluster.
    fn probe_period(&self, period: Duration) -> Duration {
        match self.agent() {
            Some(agent) if agent.is_warming_up() => period.min(WARM_UP_PERIOD),
            _ => period,
        }
    }

    fn new(cluster: &Cluster, uid: String) -> Self {
        let condition = cluster.condition(READY);
        let now = clock::now();
        let before = condition.map_or(Duration::ZERO, |ready| time_since_transition(ready, now));
        Self {
            uid,
            debounce: Debounce::resume(condition.map(Published::of), before, before),
            since: Instant::now(),
            before,
            probed: None,
            connection: None,
            is_observed: false,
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
        let Some(cluster) = cluster else {
            self.states.lock().remove(&name);
            return ReconcileResult::Done;
        };
        // A terminating cluster is still served until it is gone, because its member objects must be deleted first.
        if !is_push(&cluster.spec) {
            self.states.lock().remove(&name);
            return ReconcileResult::Done;
        }
        let known = self.states.lock().remove(&name);
        let uid = cluster.metadata.uid.clone().unwrap_or_default();
        let mut state = match known.filter(|state| state.uid == uid) {
            Some(state) => state,
            None => ProbeState::new(&cluster, uid),
        };
        let settings = ConnectionConfig::of(&cluster.spec);
        let wait = self.wait(&name, &settings, &state);
        let next = if wait.is_zero() {
            state.probed = Some((Instant::now(), settings.clone()));
            self.probe_cluster(&name, &cluster, settings, &mut state)
                .await;
            state.probe_period(self.config.period)
        } else {
            wait
        };
        self.states.lock().insert(name, state);
        ReconcileResult::RequeueAfter(next)
    }
}

impl Prober {
    pub fn new(
        server: Arc<Server>,
        cluster_index: Arc<ClusterIndex>,
        client: Client,
        clusters: Arc<Kind>,
        fleet: Arc<Fleet>,
        config: ProbeConfig,
        metrics: Metrics,
    ) -> Self {
        Self {
            store: server.store().clone(),
            server,
            cluster_index,
            assigned_ids: Mutex::default(),
            client,
            clusters,
            fleet,
            config,
            metrics,
            began: Instant::now(),
            states: Mutex::default(),
        }
    }

    /// Returns the delay until a cluster's next probe. The clusters that exist at startup are spread over the first period. A
    /// cluster whose connection settings have changed is probed at once.
    fn wait(
        &self,
        name: &str,
        settings: &Result<ConnectionConfig, ConnectionError>,
        state: &ProbeState,
    ) -> Duration {
        let period = state.probe_period(self.config.period);
        match &state.probed {
            Some((at, before)) if before == settings => period.saturating_sub(at.elapsed()),
            None if state.since.duration_since(self.began) < period => {
                let mut hasher = DefaultHasher::new();
                name.hash(&mut hasher);
                let fraction = (hasher.finish() % 1_000) as f64 / 1_000.0;
                period
                    .mul_f64(fraction)
                    .saturating_sub(self.began.elapsed())
            }
            _ => Duration::ZERO,
        }
    }

    async fn probe_cluster(
        &self,
        name: &str,
        cluster: &Cluster,
        settings: Result<ConnectionConfig, ConnectionError>,
        state: &mut ProbeState,
    ) {
        let client = settings.and_then(|settings| self.connect(settings, state));
        let observation = match client {
            Ok(client) => self.observe(cluster, client, state).await,
            Err(error) => Observation::CredentialsInvalid(error.to_string()),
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
        if observation.is_healthy() {
            self.fleet.hear(name, Duration::ZERO);
        }
        if observation.is_healthy()
            && let Some(connection) = &mut state.connection
            && connection.agent.is_none()
        {
            connection.agent = Some(EmbeddedAgent::start(
                &self.server,
                cluster,
                connection.client.clone(),
                self.config.period,
                self.metrics.members.clone(),
            ));
        }
        // Recording the member's ID changes the Cluster.
        if let Some(object) = self.store.get(&Key::new(fleet::resource(), None, name))
            && let Some(cluster) =
                read(&object).filter(|now| now.metadata.uid == cluster.metadata.uid)
            && let Err(failure) = self.publish(&cluster, &object, &observation, state).await
        {
            tracing::warn!(cluster = name, error = %failure.message, "failed to update cluster status");
        }
    }

    /// Probes a member, and stops its agent if it is not this Cluster's.
    async fn observe(
        &self,
        cluster: &Cluster,
        client: kube::Client,
        state: &mut ProbeState,
    ) -> Observation {
        let observation = probe(&client, self.config.timeout).await;
        if !observation.is_healthy() {
            return observation;
        }
        match self.check_identity(cluster, client).await {
            Err(IdentityError::Mismatch(why)) => {
                state.connection = None;
                Observation::Unreachable(why)
            }
            Err(IdentityError::Unknown(why)) if state.agent().is_none() => {
                Observation::Unreachable(why)
            }
            _ => observation,
        }
    }

    /// Returns the cached client, or a new one if the spec or the Secret has changed.
    fn connect(
        &self,
        settings: ConnectionConfig,
        state: &mut ProbeState,
    ) -> Result<kube::Client, ConnectionError> {
        let secret = self
            .store
            .get(&settings.secret())
            .and_then(|object| serde_json::from_slice::<Value>(&object.json).ok());
        let credentials = settings.credentials(secret.as_ref())?;
        if let Some(known) = &state.connection
            && known.settings == settings
            && known.credentials == credentials
        {
            return Ok(known.client.clone());
        }
        let client = settings.client(&credentials, self.config.timeout)?;
        state.connection = Some(Connection {
            settings,
            credentials,
            client: client.clone(),
            agent: None,
        });
        Ok(client)
    }

    /// Writes the Ready condition and the rest of the collected status, if they have changed.
    async fn publish(
        &self,
        cluster: &Cluster,
        object: &Object,
        observation: &Observation,
        state: &mut ProbeState,
    ) -> Result<(), StatusError> {
        let current = cluster.condition(READY);
        let was_observed = std::mem::replace(&mut state.is_observed, true);
        let decision = state.debounce.observe(
            observation,
            current.map(Published::of),
            Thresholds {
                success: self.config.success_threshold * u32::from(was_observed),
                failure: self.config.failure_threshold,
            },
            state.before + state.since.elapsed(),
        );
        let now = clock::now();
        let ready = health::ready_condition(observation, decision, current, now);
        let known = state.agent();
        let report = known.map_or_else(StatusReport::default, |known| {
            known.status_source.report(cluster, now)
        });
        let report = StatusReport {
            ready: Some(ready),
            ..report
        };
        let Some(change) = report.patch(cluster) else {
            if let Some(agent) = known {
                agent.set_cluster(cluster.clone());
            }
            return Ok(());
        };
        let internal = |error: serde_json::Error| StatusError::internal(error.to_string());
        let value: Value = serde_json::from_slice(&object.json).map_err(internal)?;
        let value = merge::apply(&value, change);
        // The update is conditional on the revision that was read. After a conflict, the next probe writes again.
        match self.client.update_status(&self.clusters, None, value).await {
            Ok(written) => {
                if let Some(agent) = known
                    && let Ok(cluster) = serde_json::from_value(written)
                {
                    agent.set_cluster(cluster);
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
