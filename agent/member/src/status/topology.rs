//! Publishes the member's ClusterTopology, and the pod counts per cell of the Works that request them.

use std::{collections::HashSet, sync::Arc, time::Duration};

use evenkeel_shared::{
    capacity::CapacityReport,
    topology::{ClusterTopology, ClusterTopologySpec},
};
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior},
};

use super::{
    cache::NodePodCache,
    capacity::{CapacityInputs, Estimates},
    cells::{TopologySnapshot, compute_topology, is_significant_change},
    pod_locations::PodLocationIndex,
    watchers::ClusterState,
};
use crate::client::{ApiClient, RequestError};

/// The interval at which the topology is written even if it has not changed.
const RESYNC_PERIOD: Duration = Duration::from_mins(5);
/// After a write that takes this long, or gets 429, small changes of the free capacity wait for some periods.
const SLOW_WRITE: Duration = Duration::from_secs(2);
const PAUSED_PERIODS: u32 = 6;
const TOPOLOGIES_PATH: &str = "/apis/topology.evenkeel.io/v1alpha1/clustertopologies";

/// The task that reports one member's topology.
pub(crate) struct TopologyReporter {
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
    /// Reports every `period` and in step with the Cluster's status, until the task is aborted.
    pub(crate) async fn run(mut self, inputs: Arc<CapacityInputs>) {
        let mut written = None::<(ClusterTopologySpec, CapacityReport, Instant)>;
        let (mut estimates, mut paused_until) = (Estimates::default(), Instant::now());
        let mut tick = tokio::time::interval(self.period);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = tick.tick() => {}
                Ok(()) = self.counted.changed() => {}
                // The next status comes first, and so the timer fires only while no status is reported.
                () = inputs.status_reported.notified() => tick.reset_after(self.period + self.period / 10),
            }
            if self.standing.borrow().removed {
                continue;
            }
            let requests = self.asked.questions();
            let workloads: HashSet<_> = requests.values().map(|one| one.subject).collect();
            let (preemptible, now) = (self.asked.preemptible(), Instant::now());
            let (snapshot, mut capacity) = {
                let census = self.census.lock();
                if !census.is_complete() {
                    continue;
                }
                let (snapshot, cells) =
                    compute_topology(&census, |subject| workloads.contains(&subject));
                let capacity =
                    estimates.report(&census, (&snapshot.topology, &cells), &preemptible, now);
                (snapshot, capacity)
            };
            inputs.add_to(&mut capacity);
            let TopologySnapshot { topology, mut pods } = snapshot;
            let is_current = written.as_ref().is_some_and(|(before, free, at)| {
                at.elapsed() < RESYNC_PERIOD
                    && (*free == capacity || now < paused_until)
                    && !is_significant_change(before, &topology)
            });
            if !is_current {
                let result = self.write(&topology, &capacity).await;
                if now.elapsed() > SLOW_WRITE
                    || result
                        .as_ref()
                        .is_err_and(|failure| failure.code() == Some(429))
                {
                    paused_until = Instant::now() + self.period * PAUSED_PERIODS;
                }
                match result {
                    Ok(()) => written = Some((topology, capacity, now)),
                    Err(failure) => {
                        tracing::warn!(error = %failure, "failed to update ClusterTopology");
                        // Pod counts refer to cells, so they wait until the topology is written.
                        continue;
                    }
                }
            }
            let changed = requests.into_iter().filter_map(|(work, request)| {
                let cells = pods.remove(&request.subject).unwrap_or_default();
                (cells != request.told).then_some((work, cells))
            });
            let removed = self.asked.outdated().into_iter();
            for (work, cells) in changed.chain(removed.map(|work| (work, Vec::new()))) {
                let path = format!("{}/{work}/status", self.works);
                let patch = json!({"status": {"cells": cells}});
                match self.control.update(&path, &patch).await {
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

    async fn write(
        &self,
        spec: &ClusterTopologySpec,
        capacity: &CapacityReport,
    ) -> Result<(), RequestError> {
        let path = format!("{TOPOLOGIES_PATH}/{}", self.cluster);
        let spec = json!(ClusterTopologySpec {
            capacity: Some(capacity.clone()),
            ..spec.clone()
        });
        let mut patch = json!({ "spec": spec });
        // An empty list is omitted, and a merge patch removes only what it names.
        patch["spec"]["cells"] = spec["cells"].clone();
        for list in ["labels", "unknownLabels", "pools", "quotas", "occupants"] {
            patch["spec"]["capacity"][list] = spec["capacity"][list].clone();
        }
        match self.control.update(&path, &patch).await {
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
