//! The inputs of the status report: watches of the member's nodes and pods, periodic API discovery, and the cached Cluster
//! object.

use std::{sync::Arc, time::Duration};

use evenkeel_shared::cluster::Cluster;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{Notify, watch};

use super::{
    apis::{DiscoveredApis, discover},
    cache::NodePodCache,
    items::{NodeItem, PodItem},
};
use crate::{
    client::{ApiClient, RequestError},
    watcher::{Event, Sink},
};

/// The interval between refreshes of API discovery and the server version.
const DISCOVERY_PERIOD: Duration = Duration::from_secs(30);
/// The minimum interval between refreshes, which limits those that are triggered on demand.
const MIN_DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);

/// The node and pod cache, with a channel that announces when it has synced.
#[derive(Clone)]
pub(crate) struct CacheHandle {
    pub census: Arc<Mutex<NodePodCache>>,
    pub complete: watch::Sender<bool>,
}

impl CacheHandle {
    fn listed(&self, round: impl FnOnce(&mut NodePodCache)) {
        let mut census = self.census.lock();
        round(&mut census);
        let complete = census.is_complete();
        self.complete
            .send_if_modified(|known| std::mem::replace(known, complete) != complete);
    }
}

/// Applies pod events to the cache.
pub(crate) struct PodSink(pub CacheHandle);

impl Sink<PodItem> for PodSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<PodItem>) {
        let census = &self.0.census;
        match event {
            Event::Restart => census.lock().restart_pods(),
            Event::Listed(pod) | Event::Changed(pod) => census.lock().put_pod(&pod),
            Event::Synced => self.0.listed(NodePodCache::pods_listed),
            Event::Deleted(pod) => census.lock().remove_pod(&pod),
        }
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(error = %failure, "failed to watch pods in the member cluster");
    }
}

/// Applies node events to the cache.
pub(crate) struct NodeSink(pub CacheHandle);

impl Sink<NodeItem> for NodeSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<NodeItem>) {
        let census = &self.0.census;
        match event {
            Event::Restart => census.lock().restart_nodes(),
            Event::Listed(node) | Event::Changed(node) => census.lock().put_node(node),
            Event::Synced => self.0.listed(NodePodCache::nodes_listed),
            Event::Deleted(node) => census.lock().remove_node(&node),
        }
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(error = %failure, "failed to watch nodes in the member cluster");
    }
}

/// The cached Cluster object of this member.
#[derive(Clone, Debug)]
pub struct ClusterState {
    pub cluster: Arc<Cluster>,
    /// Whether the Cluster was deleted, which removes the member from the fleet.
    pub removed: bool,
}

/// Caches a Cluster unless it is older than the cached one, and returns whether it did.
pub fn update_if_newer(state: &mut ClusterState, cluster: Cluster) -> bool {
    let version = |cluster: &Cluster| -> Option<u64> {
        cluster.metadata.resource_version.as_ref()?.parse().ok()
    };
    let same = cluster.metadata.uid == state.cluster.metadata.uid;
    if same && version(&cluster) < version(&state.cluster) {
        return false;
    }
    state.cluster = Arc::new(cluster);
    true
}

/// The member's discovered APIs and server version.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiscoveryState {
    pub catalogue: Arc<DiscoveredApis>,
    /// The server's `gitVersion`, or `None` until it has been read.
    pub version: Option<String>,
    /// Whether discovery has succeeded at least once.
    pub known: bool,
}

/// Refreshes [`DiscoveryState`] periodically and whenever `refresh` is notified. A failure keeps the previous data.
pub(crate) async fn run_discovery(
    member: ApiClient,
    served: watch::Sender<DiscoveryState>,
    refresh: Arc<Notify>,
) {
    loop {
        let version = member.get::<Value>("/version");
        let (discovered, version) = tokio::join!(discover(member.client()), version);
        let discovered = discovered
            .inspect_err(|failure| tracing::debug!(error = %failure, "failed to discover the member cluster's APIs"))
            .ok();
        let version = version
            .inspect_err(|failure| tracing::debug!(error = %failure, "failed to get the member cluster's version"))
            .ok()
            .and_then(|version| version["gitVersion"].as_str().map(str::to_owned));
        served.send_if_modified(|served| {
            let mut changed = false;
            if let Some(fresh) = discovered {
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
        tokio::time::sleep(MIN_DISCOVERY_INTERVAL).await;
        let _ = tokio::time::timeout(DISCOVERY_PERIOD, refresh.notified()).await;
    }
}
