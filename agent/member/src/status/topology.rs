//! Publishes the member's ClusterTopology, and the pod counts per cell of the Works that request them.

use std::{collections::HashSet, sync::Arc, time::Duration};

use evenkeel_shared::topology::{ClusterTopology, ClusterTopologySpec};
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior},
};

use super::{
    cache::NodePodCache,
    cells::{TopologySnapshot, compute_topology, is_significant_change},
    pod_locations::PodLocationIndex,
    watchers::ClusterState,
};
use crate::client::{ApiClient, RequestError};

/// The interval at which the topology is written even if it has not changed.
const RESYNC_PERIOD: Duration = Duration::from_mins(5);
const TOPOLOGIES_PATH: &str = "/apis/topology.evenkeel.io/v1alpha1/clustertopologies";

/// The task that reports one member's topology.
pub struct TopologyReporter {
    pub control: ApiClient,
    pub cluster: String,
    /// The API path of the cluster's Works.
    pub works: String,
    pub census: Arc<Mutex<NodePodCache>>,
    /// Whether the node and pod cache has synced.
    pub counted: watch::Receiver<bool>,
    pub asked: Arc<PodLocationIndex>,
    pub standing: watch::Receiver<ClusterState>,
    pub period: Duration,
}

impl TopologyReporter {
    /// Reports every `period` until the task is aborted.
    pub async fn run(mut self) {
        let mut written = None::<(ClusterTopologySpec, Instant)>;
        let mut tick = tokio::time::interval(self.period);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = tick.tick() => {}
                Ok(()) = self.counted.changed() => {}
            }
            if self.standing.borrow().removed {
                continue;
            }
            let requests = self.asked.questions();
            let workloads: HashSet<_> = requests.values().map(|one| one.subject).collect();
            let snapshot = {
                let census = self.census.lock();
                if !census.is_complete() {
                    continue;
                }
                compute_topology(&census, |subject| workloads.contains(&subject))
            };
            let TopologySnapshot { topology, mut pods } = snapshot;
            let is_current = written.as_ref().is_some_and(|(before, at)| {
                at.elapsed() < RESYNC_PERIOD && !is_significant_change(before, &topology)
            });
            if !is_current {
                match self.write(&topology).await {
                    Ok(()) => written = Some((topology, Instant::now())),
                    Err(failure) => {
                        tracing::warn!(error = %failure, "failed to update ClusterTopology");
                        // Pod counts refer to cells, so they wait until the topology is written.
                        continue;
                    }
                }
            }
            for (work, request) in requests {
                let cells = pods.remove(&request.subject).unwrap_or_default();
                if cells == request.told {
                    continue;
                }
                let path = format!("{}/{work}/status", self.works);
                let patch = json!({"status": {"cells": cells}});
                match self.control.merge::<_, IgnoredAny>(&path, &patch).await {
                    Ok(_) => self.asked.told(&work, &cells),
                    // The Work was deleted meanwhile.
                    Err(failure) if failure.is_not_found() => {}
                    Err(failure) => {
                        tracing::debug!(work, error = %failure, "failed to update pod locations in Work status");
                    }
                }
            }
        }
    }

    async fn write(&self, spec: &ClusterTopologySpec) -> Result<(), RequestError> {
        let path = format!("{TOPOLOGIES_PATH}/{}", self.cluster);
        let patch = json!({ "spec": spec });
        match self.control.merge::<_, IgnoredAny>(&path, &patch).await {
            Err(failure) if failure.is_not_found() => {
                let owner = self.standing.borrow().cluster.metadata.uid.clone();
                let topology = json!({
                    "apiVersion": ClusterTopology::API_VERSION,
                    "kind": ClusterTopology::KIND,
                    "metadata": {
                        "name": self.cluster,
                        "ownerReferences": [{
                            "apiVersion": "cluster.karmada.io/v1alpha1",
                            "kind": "Cluster",
                            "name": self.cluster,
                            "uid": owner,
                        }],
                    },
                    "spec": spec,
                });
                let created = self
                    .control
                    .create::<_, IgnoredAny>(TOPOLOGIES_PATH, &topology);
                created.await.map(drop)
            }
            written => written.map(drop),
        }
    }
}
