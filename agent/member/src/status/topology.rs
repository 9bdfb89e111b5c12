//! Tells the control plane what the member's nodes are like, and where the pods are of Works that ask for it.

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
    cache::Census,
    cells::{Survey, matters, survey},
    pod_locations::Asked,
    watchers::Standing,
};
use crate::client::{Caller, Failure};

/// The topology is written again this often, changed or not.
const REASSERT: Duration = Duration::from_mins(5);
const TOPOLOGIES: &str = "/apis/topology.evenkeel.io/v1alpha1/clustertopologies";

/// What the surveyor works with.
pub struct Surveyor {
    pub control: Caller,
    pub cluster: String,
    /// The member's namespace in the control plane, where its Works are.
    pub works: String,
    pub census: Arc<Mutex<Census>>,
    /// Whether all nodes and pods were counted.
    pub counted: watch::Receiver<bool>,
    pub asked: Arc<Asked>,
    pub standing: watch::Receiver<Standing>,
    pub period: Duration,
}

impl Surveyor {
    /// Looks and tells for ever. Ends only with the task.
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
            let questions = self.asked.questions();
            let subjects: HashSet<_> = questions.values().map(|one| one.subject).collect();
            let found = {
                let census = self.census.lock();
                if !census.is_complete() {
                    continue;
                }
                survey(&census, |subject| subjects.contains(&subject))
            };
            let Survey { topology, mut pods } = found;
            let stands = written
                .as_ref()
                .is_some_and(|(before, at)| at.elapsed() < REASSERT && !matters(before, &topology));
            if !stands {
                match self.write(&topology).await {
                    Ok(()) => written = Some((topology, Instant::now())),
                    Err(failure) => {
                        tracing::warn!(error = %failure, "the topology is not written");
                        // Pods are told in its cells.
                        continue;
                    }
                }
            }
            for (work, question) in questions {
                let cells = pods.remove(&question.subject).unwrap_or_default();
                if cells == question.told {
                    continue;
                }
                let path = format!("{}/{work}/status", self.works);
                let patch = json!({"status": {"cells": cells}});
                match self.control.merge::<_, IgnoredAny>(&path, &patch).await {
                    Ok(_) => self.asked.told(&work, &cells),
                    // It went in the meantime.
                    Err(failure) if failure.is_not_found() => {}
                    Err(failure) => {
                        tracing::debug!(work, error = %failure, "not told where its pods are");
                    }
                }
            }
        }
    }

    async fn write(&self, spec: &ClusterTopologySpec) -> Result<(), Failure> {
        let path = format!("{TOPOLOGIES}/{}", self.cluster);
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
                let made = self.control.create::<_, IgnoredAny>(TOPOLOGIES, &topology);
                made.await.map(drop)
            }
            written => written.map(drop),
        }
    }
}
