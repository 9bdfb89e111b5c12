//! The inputs of the status report: watches of the member's nodes and pods, periodic API discovery, and the cached Cluster
//! object.

use std::{sync::Arc, time::Duration};

use evenkeel_shared::cluster::Cluster;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{Notify, watch};

use super::{
    apis::{Catalogue, discover},
    cache::Census,
    items::{NodeItem, PodItem},
};
use crate::{
    client::{Caller, Failure},
    watcher::{Event, Sink},
};

/// The interval between refreshes of API discovery and the server version.
const DISCOVERY_PERIOD: Duration = Duration::from_secs(30);
/// The minimum interval between refreshes, which limits those that are triggered on demand.
const DISCOVERY_PAUSE: Duration = Duration::from_secs(2);

/// The node and pod cache, with a channel that announces when it has synced.
#[derive(Clone)]
pub struct Count {
    pub census: Arc<Mutex<Census>>,
    pub complete: watch::Sender<bool>,
}

impl Count {
    fn listed(&self, round: impl FnOnce(&mut Census)) {
        let mut census = self.census.lock();
        round(&mut census);
        let complete = census.is_complete();
        self.complete
            .send_if_modified(|known| std::mem::replace(known, complete) != complete);
    }
}

/// Applies pod events to the cache.
pub struct PodSink(pub Count);

impl Sink<PodItem> for PodSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<PodItem>) {
        let census = &self.0.census;
        match event {
            Event::Restart => census.lock().restart_pods(),
            Event::Listed(pod) | Event::Changed(pod) => census.lock().put_pod(&pod),
            Event::Synced => self.0.listed(Census::pods_listed),
            Event::Deleted(pod) => census.lock().remove_pod(&pod),
        }
    }

    fn trouble(&mut self, failure: &Failure) {
        tracing::debug!(error = %failure, "failed to watch pods in the member cluster");
    }
}

/// Applies node events to the cache.
pub struct NodeSink(pub Count);

impl Sink<NodeItem> for NodeSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<NodeItem>) {
        let census = &self.0.census;
        match event {
            Event::Restart => census.lock().restart_nodes(),
            Event::Listed(node) | Event::Changed(node) => census.lock().put_node(node),
            Event::Synced => self.0.listed(Census::nodes_listed),
            Event::Deleted(node) => census.lock().remove_node(&node),
        }
    }

    fn trouble(&mut self, failure: &Failure) {
        tracing::debug!(error = %failure, "failed to watch nodes in the member cluster");
    }
}

/// The cached Cluster object of this member.
#[derive(Clone, Debug)]
pub struct Standing {
    pub cluster: Arc<Cluster>,
    /// Whether the Cluster was deleted, which removes the member from the fleet.
    pub removed: bool,
}

/// Caches a Cluster unless it is older than the cached one, and returns whether it did.
pub fn newer(standing: &mut Standing, cluster: Cluster) -> bool {
    let version = |cluster: &Cluster| -> Option<u64> {
        cluster.metadata.resource_version.as_ref()?.parse().ok()
    };
    let same = cluster.metadata.uid == standing.cluster.metadata.uid;
    if same && version(&cluster) < version(&standing.cluster) {
        return false;
    }
    standing.cluster = Arc::new(cluster);
    true
}

/// The member's discovered APIs and server version.
#[derive(Clone, Debug, Default)]
pub struct Served {
    pub catalogue: Arc<Catalogue>,
    /// The server's `gitVersion`, or `None` until it has been read.
    pub version: Option<String>,
    /// Whether discovery has succeeded at least once.
    pub known: bool,
}

/// Refreshes [`DiscoveryState`] periodically and whenever `refresh` is notified. A failure keeps the previous data.
pub async fn keep_served(member: Caller, served: watch::Sender<Served>, wanted: Arc<Notify>) {
    loop {
        let version = member.get::<Value>("/version");
        let (found, version) = tokio::join!(discover(member.client()), version);
        let found = found
            .inspect_err(|failure| tracing::debug!(error = %failure, "failed to discover the member cluster's APIs"))
            .ok();
        let version = version
            .inspect_err(|failure| tracing::debug!(error = %failure, "failed to get the member cluster's version"))
            .ok()
            .and_then(|version| version["gitVersion"].as_str().map(str::to_owned));
        served.send_if_modified(|served| {
            let mut changed = false;
            if let Some(fresh) = found {
                let merged = fresh.after(&served.catalogue);
                changed = !served.known || merged != *served.catalogue;
                served.known = true;
                if changed {
                    served.catalogue = Arc::new(merged);
                }
            }
            if version.is_some() && version != served.version {
                served.version = version;
                changed = true;
            }
            changed
        });
        tokio::time::sleep(DISCOVERY_PAUSE).await;
        let _ = tokio::time::timeout(DISCOVERY_PERIOD, wanted.notified()).await;
    }
}
