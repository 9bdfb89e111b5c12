//! Starts the informers that every replica runs, and the controllers that only the leader runs. Handles leader election.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use evenkeel_api::{
    Server,
    auth::serviceaccount::keys::Keys,
    kind::{Kind, Registry},
    lifecycle,
    loopback::Client,
};
use evenkeel_control_plane_clusters::{
    cluster::{controller::Controller as Clusters, system_namespaces},
    cluster_health::{
        heartbeats::Heartbeats,
        isolation::Isolation,
        metrics::Metrics as LivenessMetrics,
        monitor::Monitor,
        relay::{self, RelayTiming},
    },
    drain,
    hosted::setup::{HostedMetrics as HostedFigures, HostedSetup},
    inventory,
    push::prober::{Metrics as PushMetrics, Prober},
    restore, upgrade,
};
use evenkeel_control_plane_common::{
    cache::{fleet::Fleet, topology},
    clock::{self, Stopwatch},
    event_ttl,
    kinds::Kinds,
};
use evenkeel_control_plane_identity::{
    auth::{self, ensure_default_objects},
    pki::{self, Pki},
    registration::{
        self, ClusterIndex, bootstrap_signer, controller::Registration, signer::Lifetimes,
    },
    token_secrets,
};
use evenkeel_control_plane_workloads::{
    autoscaling, default_accounts, gates, history, policy_metadata,
    propagation::helm,
    propagation::{
        Controller as Propagation, Inputs, PlanningSettings, Scheduler, Standby,
        eviction_gate::EvictionGate, eviction_metrics::Metrics as FailoverMetrics,
        metrics::Metrics as PlacementMetrics,
    },
    quota,
    rebalancer::Controller as Rebalancer,
    traffic,
};
use evenkeel_planner::objects::lazy::DigestKey;
use evenkeel_runtime::Runtime;
use evenkeel_store::{Fence, Store};
use prometheus_client::{metrics::gauge::Gauge, registry::Registry as MetricsRegistry};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{Operations, Readiness, STOP_TIMEOUT, ServeError, metrics, periodic};
use crate::config::Settings;

/// How long a leader that failed to start its controllers waits before it resigns and campaigns again.
const CAMPAIGN_BACKOFF: Duration = Duration::from_secs(1);

/// How often a store that has failed a write is probed.
const PROBE_PERIOD: Duration = Duration::from_secs(2);
/// How often the leader checks that cluster-info has the current CAs.
const CLUSTER_INFO_PERIOD: Duration = Duration::from_millis(250);

/// Returns the URL that joining agents connect to.
fn advertised_url(settings: &Settings, pki: &Pki) -> String {
    let local = pki.local_server();
    let port = local
        .rsplit_once(':')
        .and_then(|(_, port)| port.parse().ok())
        .unwrap_or(6443);
    settings
        .advertise
        .first()
        .map_or_else(|| local.to_owned(), |first| first.url(port))
}

/// The dependencies that the controllers are built from.
#[derive(Clone)]
pub(super) struct ControllerContext {
    /// The name of this replica, from [`relay::replica_name`].
    pub replica: Arc<str>,
    pub settings: Settings,
    pub operations: Operations,
    pub server: Arc<Server>,
    pub client: Client,
    pub store: Store,
    pub registry: Arc<Registry>,
    pub fleet: Arc<Fleet>,
    pub heartbeats: Arc<Heartbeats>,
    pub isolation: Isolation,
    pub pki: Arc<Pki>,
    pub cluster_index: Arc<ClusterIndex>,
    pub digest_key: DigestKey,
    pub stopwatch: Stopwatch,
    pub controller_metrics: ControllerMetrics,
}

/// The controllers' metrics. They are registered once and outlive each leadership term.
#[derive(Clone)]
pub(super) struct ControllerMetrics {
    cluster_health: LivenessMetrics,
    push: PushMetrics,
    failover: FailoverMetrics,
    placement: PlacementMetrics,
    hosted: HostedFigures,
    is_leader: Gauge,
}

impl ControllerMetrics {
    pub(super) fn register(
        registry: &mut MetricsRegistry,
        store: Store,
        stopwatch: Stopwatch,
        per_cluster: Option<Arc<Fleet>>,
    ) -> Self {
        let controller_metrics = Self {
            cluster_health: LivenessMetrics::default(),
            push: PushMetrics::default(),
            failover: FailoverMetrics::default(),
            placement: PlacementMetrics::default(),
            hosted: HostedFigures::register(registry),
            is_leader: Gauge::default(),
        };
        metrics::register(registry, store, stopwatch);
        if let Some(fleet) = per_cluster {
            let is_leader = controller_metrics.is_leader.clone();
            registry.register_collector(Box::new(
                evenkeel_control_plane_clusters::cluster_health::per_cluster_metrics::PerClusterMetrics {
                    fleet,
                    is_leader,
                },
            ));
        }
        controller_metrics.cluster_health.register(registry);
        controller_metrics.push.register(registry);
        controller_metrics.failover.register(registry);
        controller_metrics.placement.register(registry);
        registry.register(
            "evenkeel_leader",
            "1 if this replica is the leader and runs the controllers, otherwise 0",
            controller_metrics.is_leader.clone(),
        );
        controller_metrics
    }
}

impl ControllerContext {
    /// Starts the caches, the inventory API and the upkeep of certificates and keys, which every replica runs.
    pub(crate) async fn start_replica_tasks(
        &self,
        controllers: &TaskTracker,
        stop: &CancellationToken,
    ) -> Result<(), ServeError> {
        let runtime = self.server.runtime(controllers.clone(), stop.clone());
        let kinds = Kinds::of(&self.registry.table()).map_err(ServeError::MissingKind)?;
        self.operations
            .witnesses
            .start(self.client.clone(), kinds)
            .await
            .map_err(|error| ServeError::Prerequisites(Box::new(error)))?;
        self.fleet.start(&runtime);
        let store = self.store.clone();
        runtime.spawn_task(async move {
            loop {
                tokio::time::sleep(PROBE_PERIOD).await;
                store.probe().await;
            }
        });
        self.operations.revoker.start(&runtime);
        self.operations.ca_rotation.start(&runtime);
        self.operations.encryption.start_reloading(&runtime);
        topology::start(&runtime, &self.fleet).await;
        inventory::setup::serve(&runtime, &self.registry)
            .await
            .map_err(ServeError::MissingKind)?;
        controllers.spawn({
            let (pki, stop) = (Arc::clone(&self.pki), stop.clone());
            async move { pki.run(clock::wall(), stop).await }
        });
        Ok(())
    }

    /// Runs leader election until `stop` is cancelled, and runs the controllers while this replica is the leader.
    pub(crate) async fn run_leader_election(
        self,
        ready: Arc<Readiness>,
        address: SocketAddr,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) {
        let host = pki::host_name().unwrap_or_else(|| address.ip().to_string());
        let name = format!("{host}:{}", address.port());
        let relay_timing = RelayTiming::of(&self.settings.cluster_health);
        while !stop.is_cancelled() {
            let standby = stop.child_token();
            match self.scheduler(FailoverMetrics::default(), PlacementMetrics::default()) {
                Err(error) => tracing::error!(%error, "failed to start placement explanations"),
                Ok(scheduler) => self
                    .server
                    .runtime(tasks.clone(), standby.clone())
                    .spawn(Standby(scheduler)),
            }
            let leadership = tokio::select! {
                () = stop.cancelled() => return,
                leadership = self.store.campaign(&name) => leadership,
                () = relay::relay_heartbeats(&self.store, &self.replica, &self.heartbeats, &self.isolation, self.stopwatch, relay_timing) => return,
            };
            // The leader relays no heartbeats, so an earlier failure of the relay must not make it reject them.
            self.isolation.set_relay_failed(false);
            tracing::info!(%name, "became the leader");
            let (term, controllers) = (stop.child_token(), TaskTracker::new());
            let fence = leadership.fence().cloned();
            let started = self
                .clone()
                .start_controllers(fence, &ready, &controllers, &term)
                .await;
            standby.cancel();
            if let Err(error) = &started {
                tracing::error!(%error, "failed to start the controllers as leader");
                tokio::time::sleep(CAMPAIGN_BACKOFF).await;
            } else {
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = leadership.lost() => tracing::warn!("the leadership is lost; stopping the controllers"),
                }
            }
            self.controller_metrics.is_leader.set(0);
            term.cancel();
            controllers.close();
            if tokio::time::timeout(STOP_TIMEOUT, controllers.wait())
                .await
                .is_err()
            {
                tracing::warn!(
                    "controllers did not stop in time; the store rejects their further writes"
                );
            }
            ready.propagation.lock().take();
            self.controller_metrics.placement.rollouts.reset();
            leadership.resign().await;
        }
    }

    /// Starts the controllers that only the leader runs.
    pub(crate) async fn start_controllers(
        mut self,
        leader: Option<Fence>,
        ready: &Readiness,
        controllers: &TaskTracker,
        stop: &CancellationToken,
    ) -> Result<(), ServeError> {
        self.client = self.client.leading(leader.clone());
        let runtime = self.server.runtime(controllers.clone(), stop.clone());
        let kinds = Kinds::of(&self.registry.table()).map_err(ServeError::MissingKind)?;
        let events = self.kind("", "Event")?;
        let ControllerMetrics {
            cluster_health: liveness,
            push,
            failover,
            placement,
            hosted,
            is_leader: leads,
        } = self.controller_metrics.clone();
        let hosting = HostedSetup {
            store: self.store.clone(),
            client: self.client.clone(),
            fleet: Arc::clone(&self.fleet),
            cluster_index: Arc::clone(&self.cluster_index),
            proxy: self.operations.cloud_proxy.clone(),
            clouds: Arc::clone(&self.operations.inspector.clouds),
            confirms_deletion: self.settings.hosted_confirm_deletion,
            interval: self.settings.hosted_interval,
            agent_image: self.settings.agent_image.clone(),
            hosted_metrics: hosted,
        };
        hosting.start(&runtime).map_err(ServeError::MissingKind)?;
        system_namespaces::ensure(&self.client, &kinds.namespaces)
            .await
            .map_err(|error| ServeError::Prerequisites(Box::new(error)))?;
        let server = advertised_url(&self.settings, &self.pki);
        ensure_default_objects(&self.client, &self.pki, &server)
            .await
            .map_err(|error| ServeError::Prerequisites(Box::new(error)))?;
        auth::keys::reconcile(&self.client, &clock::wall())
            .await
            .map_err(|error| ServeError::Prerequisites(Box::new(error)))?;
        self.follow_ca_in_cluster_info(&runtime, server);
        self.operations
            .encryption
            .start_reencrypting(&runtime, leader.clone());
        controllers.spawn(auth::keys::run(
            self.client.clone(),
            clock::wall(),
            stop.clone(),
        ));
        controllers.spawn(registration::controller::run(
            Registration {
                client: self.client.clone(),
                pki: Arc::clone(&self.pki),
                fleet: Arc::clone(&self.cluster_index),
                lifetimes: Lifetimes::default(),
                clock: clock::wall(),
            },
            stop.clone(),
        ));

        controllers.spawn(lifecycle::run(
            Arc::clone(&self.server),
            leader,
            stop.clone(),
        ));
        runtime.spawn(event_ttl::Controller {
            client: self.client.clone(),
            events: Arc::clone(&events),
        });
        runtime.spawn(policy_metadata::Controller {
            client: self.client.clone(),
            kinds: [
                self.kind("policy.karmada.io", "PropagationPolicy")?,
                self.kind("policy.karmada.io", "ClusterPropagationPolicy")?,
            ],
        });
        runtime.spawn(token_secrets::Controller {
            client: self.client.clone(),
            secrets: self.kind("", "Secret")?,
            keys: Keys::new(self.store.clone()),
            pki: Arc::clone(&self.pki),
        });
        runtime.spawn(bootstrap_signer::Controller {
            client: self.client.clone(),
            config_maps: self.kind("", "ConfigMap")?,
        });
        runtime.spawn(system_namespaces::Controller {
            client: self.client.clone(),
            namespaces: Arc::clone(&kinds.namespaces),
        });

        let monitor = Monitor {
            replica: Arc::clone(&self.replica),
            store: self.store.clone(),
            client: self.client.clone(),
            clusters: Arc::clone(&kinds.clusters),
            events,
            fleet: Arc::clone(&self.fleet),
            heartbeats: Arc::clone(&self.heartbeats),
            stopwatch: self.stopwatch,
            config: self.settings.cluster_health,
            metrics: liveness,
        };
        controllers.spawn({
            let stop = stop.clone();
            async move { monitor.run(stop).await }
        });

        let prober = Prober::new(
            Arc::clone(&self.server),
            Arc::clone(&self.cluster_index),
            self.client.clone(),
            Arc::clone(&kinds.clusters),
            Arc::clone(&self.fleet),
            self.settings.push,
            push,
        );
        runtime.spawn(prober);

        let clusters = Clusters {
            store: self.store.clone(),
            client: self.client.clone(),
            fleet: Arc::clone(&self.fleet),
            kinds: kinds.clone(),

            removal_timeout: self.settings.cluster_removal_timeout,
            events: self.kind("", "Event")?,
            stopwatch: self.stopwatch,
            cluster_index: Arc::clone(&self.cluster_index),
            deletion_times: parking_lot::Mutex::default(),
            deletions_seen: parking_lot::Mutex::default(),
            condition_history: parking_lot::Mutex::default(),
            policies: parking_lot::RwLock::default(),
        };
        runtime.spawn(clusters);
        let keepsakes = self.operations.witnesses.keepsakes.clone();
        runtime.spawn(restore::Controller::new(
            self.client.clone(),
            kinds.clone(),
            keepsakes.clone(),
        ));
        runtime.spawn(restore::keepsake::Controller {
            client: self.client.clone(),
            clusters: Arc::clone(&kinds.clusters),
            keepsakes,
        });
        runtime.spawn(evenkeel_control_plane_clusters::stops::Controller {
            store: self.store.clone(),
            client: self.client.clone(),
            fleet: Arc::clone(&self.fleet),
            events: self.kind("", "Event")?,
            recorded: parking_lot::Mutex::default(),
        });
        runtime.spawn(drain::Controller {
            store: self.store.clone(),
            client: self.client.clone(),
            fleet: Arc::clone(&self.fleet),
            kinds: kinds.clone(),
            events: self.kind("", "Event")?,
        });

        let rebalancer = Rebalancer::new(
            self.store.clone(),
            self.client.clone(),
            &self.registry.table(),
        );
        let rebalancer = rebalancer.map_err(ServeError::MissingKind)?;
        runtime.spawn(rebalancer);
        runtime.spawn(quota::Controller {
            store: self.store.clone(),
            client: self.client.clone(),
            fleet: Arc::clone(&self.fleet),
            quotas: self.kind("policy.karmada.io", "FederatedResourceQuota")?,
            works: Arc::clone(&kinds.works),
        });
        let inventory = inventory::controller::Controller::new(
            self.store.clone(),
            self.client.clone(),
            &self.registry.table(),
            Arc::default(),
        );
        runtime.spawn(inventory.map_err(ServeError::MissingKind)?);
        runtime.spawn(
            history::Controller::new(self.client.clone(), &self.registry.table())
                .map_err(ServeError::MissingKind)?,
        );
        runtime.spawn(default_accounts::Controller {
            client: self.client.clone(),
            accounts: self.kind("", "ServiceAccount")?,
        });
        let scheduler = self.scheduler(failover, placement)?;
        *ready.propagation.lock() = Some(Arc::clone(&scheduler));
        runtime.spawn(helm::Controller::new(
            Arc::clone(&scheduler),
            self.client.clone(),
        ));
        let autoscaling = autoscaling::Setup {
            client: self.client.clone(),
            fleet: Arc::clone(&self.fleet),
            registry: Arc::clone(&self.registry),
            scheduler: Arc::clone(&scheduler),
            endpoint: self.operations.metrics_reports.clone(),
            period: self.settings.autoscaler_period,
        };
        autoscaling
            .start(&runtime)
            .map_err(ServeError::MissingKind)?;
        gates::start(
            &runtime,
            &self.client,
            Arc::clone(&scheduler),
            &self.operations.inquiries,
            Arc::clone(&self.operations.inspector.clouds),
        )
        .map_err(ServeError::MissingKind)?;
        traffic::start(
            &runtime,
            &self.client,
            &scheduler,
            &self.operations.name_servers,
        )
        .map_err(ServeError::MissingKind)?;
        runtime.spawn(Propagation::new(
            scheduler,
            self.client.clone(),
            self.kind("", "Event")?,
        ));
        upgrade::start(&runtime, &self.client, &self.operations.inspector)
            .map_err(ServeError::MissingKind)?;
        leads.set(1);
        Ok(())
    }

    /// Publishes cluster-info again whenever the trusted CAs change.
    fn follow_ca_in_cluster_info(&self, runtime: &Runtime, server: String) {
        let (client, pki, published) = (
            self.client.clone(),
            Arc::clone(&self.pki),
            Arc::new(AtomicU64::new(0)),
        );
        runtime.spawn_task(periodic::repeat(
            "publish the CAs in cluster-info",
            CLUSTER_INFO_PERIOD,
            move || {
                let (client, pki, server, published) = (
                    client.clone(),
                    Arc::clone(&pki),
                    server.clone(),
                    Arc::clone(&published),
                );
                async move {
                    let generation = pki.generation();
                    if published.load(Ordering::Relaxed) != generation {
                        auth::publish_cluster_info(&client, &pki, &server)
                            .await
                            .map_err(|failure| failure.message)?;
                        published.store(generation, Ordering::Relaxed);
                    }
                    Ok(())
                }
            },
        ));
    }

    /// Builds the scheduler of the propagation controller, and lets it serve placement explanations and simulations.
    fn scheduler(
        &self,
        failover: FailoverMetrics,
        placement: PlacementMetrics,
    ) -> Result<Arc<Scheduler>, ServeError> {
        let inputs = Inputs::new(
            self.store.clone(),
            Arc::clone(&self.registry),
            Arc::clone(&self.fleet),
            Kinds::of(&self.registry.table()).map_err(ServeError::MissingKind)?,
            EvictionGate::new(
                self.settings.failover,
                self.settings.failover_min_ready_percent,
                self.settings.failover_scales_with_fleet,
                Arc::clone(&self.fleet),
                failover,
            ),
            PlanningSettings {
                defaults: self.settings.spread_defaults.clone(),
                status_aggregation: self.settings.status_aggregation.clone(),
                skipped: self.settings.skipped_namespaces.clone(),
                preempts: self.settings.preemption,
                digest_key: self.digest_key,
            },
        );
        let scheduler = Arc::new(Scheduler::new(inputs, placement));
        self.registry.register(scheduler.explanations());
        self.operations.simulations.use_scheduler(&scheduler);
        Ok(scheduler)
    }

    fn kind(&self, group: &str, kind: &'static str) -> Result<Arc<Kind>, ServeError> {
        self.registry
            .table()
            .find_kind(group, kind)
            .cloned()
            .ok_or(ServeError::MissingKind(kind))
    }
}
