//! Builds and starts the controllers for hosted clusters.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_control_plane_common::{cache::fleet::Fleet, clock};
use evenkeel_control_plane_identity::registration::ClusterIndex;
use evenkeel_hosted::provider::Clouds;
use evenkeel_program::dial::Proxy;
use evenkeel_runtime::Runtime;
use evenkeel_shared::hosted::{GROUP, HostedCluster};
use evenkeel_store::Store;
use prometheus_client::registry::Registry;

use super::{
    cluster_sync::ClusterSync, controller::Controller, install::Installer, metrics::Metrics,
    rate_limit::AccountLimiter, state::SyncStates,
};

/// The metrics and the state that they report. They are registered once per process and outlive leadership terms.
#[derive(Clone)]
pub struct HostedMetrics {
    metrics: Metrics,
    states: Arc<SyncStates>,
}

impl HostedMetrics {
    pub fn register(registry: &mut Registry) -> Self {
        let hosted_metrics = Self {
            metrics: Metrics::default(),
            states: Arc::default(),
        };
        let states = Arc::clone(&hosted_metrics.states);
        hosted_metrics
            .metrics
            .register(registry, states, clock::wall());
        hosted_metrics
    }
}

/// The dependencies and settings of the controllers for hosted clusters.
pub struct HostedSetup {
    pub store: Store,
    pub client: Client,
    pub fleet: Arc<Fleet>,
    pub cluster_index: Arc<ClusterIndex>,
    pub clouds: Arc<dyn Clouds>,
    /// The interval between two refreshes of a cluster from its cloud.
    pub interval: Duration,
    /// Whether the deletion of a cloud's cluster waits for a confirmation.
    pub confirms_deletion: bool,
    /// The proxy through which the clouds and their clusters are reached.
    pub proxy: Option<Proxy>,
    /// The container image of the agents that are installed.
    pub agent_image: String,
    pub hosted_metrics: HostedMetrics,
}

impl HostedSetup {
    /// Starts the controllers. The error is the name of the first kind that is not served.
    pub fn start(self, runtime: &Runtime) -> Result<(), &'static str> {
        let table = self.client.server().registry().table();
        let find = |group: &str, kind: &'static str| -> Result<Arc<Kind>, &'static str> {
            table.find_kind(group, kind).cloned().ok_or(kind)
        };
        let kind = find(GROUP, HostedCluster::KIND)?;
        let HostedMetrics { metrics, states } = self.hosted_metrics;
        states.clear();
        let cluster_sync = ClusterSync {
            store: self.store.clone(),
            client: self.client.clone(),
            clusters: find("cluster.karmada.io", "Cluster")?,
            hosted: Arc::clone(&kind),
            fleet: Arc::clone(&self.fleet),
        };
        let installer = Installer {
            store: self.store.clone(),
            client: self.client.clone(),
            hosted: Arc::clone(&kind),
            clusters: Arc::clone(&cluster_sync.clusters),
            secrets: find("", "Secret")?,
            config_maps: find("", "ConfigMap")?,
            cluster_index: self.cluster_index,
            image: self.agent_image,
            proxy: self.proxy,
        };
        let controller = Controller {
            installer,
            fleet: self.fleet,
            started: tokio::time::Instant::now(),
            store: self.store,
            kind,
            events: find("", "Event")?,
            secrets: find("", "Secret")?,
            client: self.client,
            clouds: self.clouds,
            clock: clock::wall(),
            interval: self.interval,
            confirms_deletion: self.confirms_deletion,
            metrics,
            states,
            limiter: AccountLimiter::default(),
        };
        runtime.spawn(controller);
        runtime.spawn(cluster_sync);
        Ok(())
    }
}
