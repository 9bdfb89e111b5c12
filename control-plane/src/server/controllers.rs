//! Starts the informers that every replica runs, and the controllers that only the leader runs. Handles leader election.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use evenkeel_api::{
    Server,
    kind::{Kind, Registry},
    lifecycle,
    loopback::Client,
};
use evenkeel_cloud::{clouds::Providers, transport::Trust};
use evenkeel_store::{Fence, Store};
use prometheus_client::{metrics::gauge::Gauge, registry::Registry as MetricsRegistry};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{FINISH, Ready, ServeError, metrics};
use crate::{
    auth,
    auth::prepare,
    cache::{fleet::Fleet, topology},
    clock,
    clock::Stopwatch,
    config::Settings,
    controllers::{
        cluster::{
            controller::{Controller as Clusters, Kinds},
            system_namespaces,
        },
        cluster_health::{
            heartbeats::Hearing, isolation::Isolation, metrics::Metrics as LivenessMetrics,
            monitor::Monitor, relay, relay::Pace,
        },
        event_ttl,
        hosted::setup::{Hosting, Shown as HostedFigures},
        inventory,
        propagation::{
            Controller as Propagation, Standby, eviction_gate::Guard,
            eviction_metrics::Metrics as FailoverMetrics, metrics::Metrics as PlacementMetrics,
        },
        push::prober::{Metrics as PushMetrics, Prober},
        rebalancer::Controller as Rebalancer,
        registration,
        registration::{FleetView, controller::Enrolment, signer::Lifetimes},
    },
    pki,
    pki::Pki,
};

/// How long a leader that failed to start its controllers waits before it resigns and campaigns again.
const AGAIN: Duration = Duration::from_secs(1);

/// Returns the URL that joining agents connect to.
fn advertised(settings: &Settings, pki: &Pki) -> String {
    let Some(name) = settings.advertise.first() else {
        return pki.local_server().to_owned();
    };
    let port = pki
        .local_server()
        .rsplit_once(':')
        .map_or("6443", |(_, port)| port);
    match name.parse::<std::net::Ipv6Addr>() {
        Ok(ip) => format!("https://[{ip}]:{port}"),
        Err(_) => format!("https://{name}:{port}"),
    }
}

/// The dependencies that the controllers are built from.
#[derive(Clone)]
pub(super) struct Parts {
    /// The name of this replica, from [`relay::replica_name`].
    pub replica: Arc<str>,
    pub settings: Settings,
    pub server: Arc<Server>,
    pub client: Client,
    pub store: Store,
    pub registry: Arc<Registry>,
    pub fleet: Arc<Fleet>,
    pub hearing: Arc<Hearing>,
    pub isolation: Isolation,
    pub pki: Arc<Pki>,
    pub joining: Arc<FleetView>,
    pub stopwatch: Stopwatch,
    pub figures: Figures,
}

/// The controllers' metrics. They are registered once and outlive each leadership term.
#[derive(Clone)]
pub(super) struct Figures {
    liveness: LivenessMetrics,
    push: PushMetrics,
    failover: FailoverMetrics,
    placement: PlacementMetrics,
    hosted: HostedFigures,
    leads: Gauge,
}

impl Figures {
    pub fn register(registry: &mut MetricsRegistry, store: Store, stopwatch: Stopwatch) -> Self {
        let figures = Self {
            liveness: LivenessMetrics::default(),
            push: PushMetrics::default(),
            failover: FailoverMetrics::default(),
            placement: PlacementMetrics::default(),
            hosted: HostedFigures::register(registry),
            leads: Gauge::default(),
        };
        metrics::register(registry, store, stopwatch);
        figures.liveness.register(registry);
        figures.push.register(registry);
        figures.failover.register(registry);
        figures.placement.register(registry);
        registry.register(
            "evenkeel_leader",
            "1 if this replica is the leader and runs the controllers, otherwise 0",
            figures.leads.clone(),
        );
        figures
    }
}

impl Parts {
    /// Starts the caches, the inventory API and certificate renewal, which every replica runs.
    pub async fn follow(
        &self,
        controllers: &TaskTracker,
        stop: &CancellationToken,
    ) -> Result<(), ServeError> {
        let runtime = self.server.runtime(controllers.clone(), stop.clone());
        self.fleet.start(&runtime);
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
    pub async fn take_turns(
        self,
        ready: Arc<Ready>,
        address: SocketAddr,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) {
        let host = pki::host_name().unwrap_or_else(|| address.ip().to_string());
        let name = format!("{host}:{}", address.port());
        let pace = Pace::of(&self.settings.liveness);
        while !stop.is_cancelled() {
            let looks_on = stop.child_token();
            match self.propagation(FailoverMetrics::default(), PlacementMetrics::default()) {
                Err(error) => tracing::error!(%error, "failed to start placement explanations"),
                Ok(propagation) => self
                    .server
                    .runtime(tasks.clone(), looks_on.clone())
                    .spawn(Standby(propagation)),
            }
            let leadership = tokio::select! {
                () = stop.cancelled() => return,
                leadership = self.store.campaign(&name) => leadership,
                () = relay::tell(&self.store, &self.replica, &self.hearing, &self.isolation, self.stopwatch, pace) => return,
            };
            // The leader relays no heartbeats, so an earlier failure of the relay must not make it reject them.
            self.isolation.set_mute(false);
            tracing::info!(%name, "became the leader");
            let (term, controllers) = (stop.child_token(), TaskTracker::new());
            let fence = leadership.fence().cloned();
            let led = self.clone().lead(fence, &ready, &controllers, &term).await;
            looks_on.cancel();
            if let Err(error) = &led {
                tracing::error!(%error, "failed to start the controllers as leader");
                tokio::time::sleep(AGAIN).await;
            } else {
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = leadership.lost() => tracing::warn!("the leadership is lost; stopping the controllers"),
                }
            }
            self.figures.leads.set(0);
            term.cancel();
            controllers.close();
            if tokio::time::timeout(FINISH, controllers.wait())
                .await
                .is_err()
            {
                tracing::warn!(
                    "controllers did not stop in time; the store rejects their further writes"
                );
            }
            ready.propagation.lock().take();
            leadership.resign().await;
        }
    }

    /// Starts the controllers that only the leader runs.
    pub async fn lead(
        mut self,
        leader: Option<Fence>,
        ready: &Ready,
        controllers: &TaskTracker,
        stop: &CancellationToken,
    ) -> Result<(), ServeError> {
        self.client = self.client.leading(leader.clone());
        let runtime = self.server.runtime(controllers.clone(), stop.clone());
        let kinds = Kinds::of(&self.registry.table()).map_err(ServeError::MissingKind)?;
        let events = self.kind("", "Event")?;
        let Figures {
            liveness,
            push,
            failover,
            placement,
            hosted,
            leads,
        } = self.figures.clone();
        let ca = self.settings.hosted_ca.as_deref().map(std::fs::read);
        let ca = ca.transpose().map_err(ServeError::HostedCa)?;
        let clouds = Providers::new(
            Trust::new(ca.as_deref())?,
            self.settings.surroundings.clone(),
            clock::wall(),
        )?;
        let hosting = Hosting {
            store: self.store.clone(),
            client: self.client.clone(),
            fleet: Arc::clone(&self.fleet),
            joining: Arc::clone(&self.joining),
            clouds: Arc::new(clouds),
            interval: self.settings.hosted_interval,
            agent_image: self.settings.agent_image.clone(),
            shown: hosted,
        };
        hosting.start(&runtime).map_err(ServeError::MissingKind)?;
        system_namespaces::ensure(&self.client, &kinds.namespaces)
            .await
            .map_err(|failure| ServeError::Prerequisites(Box::new(failure)))?;
        let server = advertised(&self.settings, &self.pki);
        prepare(&self.client, &self.pki, &server)
            .await
            .map_err(|failure| ServeError::Prerequisites(Box::new(failure)))?;
        auth::keys::settle(&self.client, &clock::wall())
            .await
            .map_err(|failure| ServeError::Prerequisites(Box::new(failure)))?;
        controllers.spawn(auth::keys::run(
            self.client.clone(),
            clock::wall(),
            stop.clone(),
        ));
        controllers.spawn(registration::controller::run(
            Enrolment {
                client: self.client.clone(),
                authority: Arc::clone(self.pki.authority()),
                fleet: Arc::clone(&self.joining),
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
            hearing: Arc::clone(&self.hearing),
            stopwatch: self.stopwatch,
            knobs: self.settings.liveness,
            metrics: liveness,
        };
        controllers.spawn({
            let stop = stop.clone();
            async move { monitor.run(stop).await }
        });

        let prober = Prober::new(
            Arc::clone(&self.server),
            self.store.clone(),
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
            failover: self.settings.failover.rules.enabled,
            stopwatch: self.stopwatch,
            joining: Arc::clone(&self.joining),
            ending: parking_lot::Mutex::default(),
            memory: parking_lot::Mutex::default(),
            policies: parking_lot::RwLock::default(),
        };
        runtime.spawn(clusters);

        let rebalancer = Rebalancer::new(
            self.store.clone(),
            self.client.clone(),
            &self.registry.table(),
        );
        let rebalancer = rebalancer.map_err(ServeError::MissingKind)?;
        runtime.spawn(rebalancer);
        let inventory = inventory::controller::Controller::new(
            self.store.clone(),
            self.client.clone(),
            &self.registry.table(),
            Arc::default(),
        );
        runtime.spawn(inventory.map_err(ServeError::MissingKind)?);
        let propagation = self.propagation(failover, placement)?;
        *ready.propagation.lock() = Some(Arc::clone(&propagation));
        runtime.spawn::<Propagation>(propagation);
        leads.set(1);
        Ok(())
    }

    /// Builds the propagation controller and registers its placement explanations. A standby uses it only for explanations.
    fn propagation(
        &self,
        failover: FailoverMetrics,
        placement: PlacementMetrics,
    ) -> Result<Arc<Propagation>, ServeError> {
        let propagation = Propagation::new(
            self.store.clone(),
            self.client.clone(),
            Arc::clone(&self.registry),
            Arc::clone(&self.fleet),
            Kinds::of(&self.registry.table()).map_err(ServeError::MissingKind)?,
            self.kind("", "Event")?,
            Guard::new(self.settings.failover, Arc::clone(&self.fleet), failover),
        );
        let propagation = propagation
            .with_defaults(self.settings.spread_defaults.clone())
            .with_skipped_namespaces(self.settings.skipped_namespaces.clone());
        let propagation = Arc::new(propagation.with_metrics(placement));
        self.registry.register(propagation.explanations());
        Ok(propagation)
    }

    fn kind(&self, group: &str, kind: &'static str) -> Result<Arc<Kind>, ServeError> {
        self.registry
            .table()
            .find_kind(group, kind)
            .cloned()
            .ok_or(ServeError::MissingKind(kind))
    }
}
