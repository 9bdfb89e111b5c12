//! What feeds the reports: the member's nodes and pods, its discovery and version, and the Cluster object as it stands in the
//! control plane.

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

/// How often discovery and version are asked for.
const DISCOVERY_PERIOD: Duration = Duration::from_secs(30);
/// Requests for more come at most so often.
const DISCOVERY_PAUSE: Duration = Duration::from_secs(2);

/// The census, and word to whoever waits for everything to have been counted once.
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

/// Takes pods into the census.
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
        tracing::debug!(error = %failure, "the member's pods cannot be watched");
    }
}

/// Takes nodes into the census.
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
        tracing::debug!(error = %failure, "the member's nodes cannot be watched");
    }
}

/// The Cluster object in the control plane.
#[derive(Clone, Debug)]
pub struct Standing {
    pub cluster: Arc<Cluster>,
    /// It was deleted: the member is no longer of the fleet.
    pub removed: bool,
}

/// Takes a newer Cluster into what is known; an older one changes nothing.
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

/// What the member serves.
#[derive(Clone, Debug, Default)]
pub struct Served {
    pub catalogue: Arc<Catalogue>,
    /// Its git version; `None`: not known yet.
    pub version: Option<String>,
    /// Whether anything was read yet.
    pub known: bool,
}

/// Keeps [`Served`] fresh: every now and then, and when `wanted` asks. What fails leaves what was known.
pub async fn keep_served(member: Caller, served: watch::Sender<Served>, wanted: Arc<Notify>) {
    loop {
        let version = member.get::<Value>("/version");
        let (found, version) = tokio::join!(discover(member.client()), version);
        let found = found
            .inspect_err(|failure| tracing::debug!(error = %failure, "discovery failed"))
            .ok();
        let version = version
            .inspect_err(|failure| tracing::debug!(error = %failure, "version not read"))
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
