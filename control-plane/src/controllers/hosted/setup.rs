//! Builds and starts the controllers for hosted clusters.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_hosted::provider::Clouds;
use evenkeel_runtime::Runtime;
use evenkeel_shared::hosted::{GROUP, HostedCluster};
use evenkeel_store::Store;
use prometheus_client::registry::Registry;

use super::{
    cluster_sync::Joined, controller::Controller, install::Installer, metrics::Metrics,
    rate_limit::Accounts, state::Standings,
};
use crate::{cache::fleet::Fleet, clock, controllers::registration::FleetView};

/// The metrics and the state that they report. They are registered once per process and outlive leadership terms.
#[derive(Clone)]
pub struct Shown {
    metrics: Metrics,
    standings: Arc<Standings>,
}

impl Shown {
    pub fn register(registry: &mut Registry) -> Self {
        let shown = Self {
            metrics: Metrics::default(),
            standings: Arc::default(),
        };
        let standings = Arc::clone(&shown.standings);
        shown.metrics.register(registry, standings, clock::wall());
        shown
    }
}

/// The dependencies and settings of the controllers for hosted clusters.
pub struct Hosting {
    pub store: Store,
    pub client: Client,
    pub fleet: Arc<Fleet>,
    pub joining: Arc<FleetView>,
    pub clouds: Arc<dyn Clouds>,
    /// The interval between two refreshes of a cluster from its cloud.
    pub interval: Duration,
    /// The container image of the agents that are installed.
    pub agent_image: String,
    pub shown: Shown,
}

impl Hosting {
    /// Starts the controllers. The error is the name of the first kind that is not served.
    pub fn start(self, runtime: &Runtime) -> Result<(), &'static str> {
        let table = self.client.server().registry().table();
        let find = |group: &str, kind: &'static str| -> Result<Arc<Kind>, &'static str> {
            table.find_kind(group, kind).cloned().ok_or(kind)
        };
        let kind = find(GROUP, HostedCluster::KIND)?;
        let Shown { metrics, standings } = self.shown;
        standings.clear();
        let joined = Joined {
            store: self.store.clone(),
            client: self.client.clone(),
            clusters: find("cluster.karmada.io", "Cluster")?,
            hosted: Arc::clone(&kind),
            fleet: self.fleet,
        };
        let installer = Installer {
            store: self.store.clone(),
            client: self.client.clone(),
            hosted: Arc::clone(&kind),
            clusters: Arc::clone(&joined.clusters),
            secrets: find("", "Secret")?,
            config_maps: find("", "ConfigMap")?,
            joining: self.joining,
            image: self.agent_image,
        };
        let controller = Controller {
            installer,
            store: self.store,
            kind,
            events: find("", "Event")?,
            secrets: find("", "Secret")?,
            client: self.client,
            clouds: self.clouds,
            clock: clock::wall(),
            interval: self.interval,
            metrics,
            standings,
            accounts: Accounts::default(),
        };
        runtime.spawn(controller);
        runtime.spawn(joined);
        Ok(())
    }
}
