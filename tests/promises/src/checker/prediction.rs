//! Promise 13: the simulated loss of a cluster says what its real loss then does.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{
    Checker, Rule,
    world::{items, text},
};
use crate::{history::Cluster, kubelet::Pod};

/// What a PlacementSimulation says of one application.
pub struct Prediction {
    app: String,
    clusters: BTreeSet<Cluster>,
    has_unplaced_replicas: bool,
}

impl Checker {
    /// Reads a simulation, for the applications that rest and have all their pods.
    pub fn predict(&mut self, lost: Cluster, simulation: &Value) -> Vec<Prediction> {
        self.note(format!("* A user simulates the loss of {lost}"));
        let predict = |(name, written): (&String, &crate::history::intent::Written)| {
            let binding = self
                .binding(written)
                .filter(|binding| binding.is_green() && binding.evictions.is_empty())?;
            let is_settled =
                self.is_at_rest(name) && binding.healthy.len() == binding.clusters.len();
            let is_own = |workload: &&Value| {
                workload["resource"]["name"] == **name
                    && workload["resource"]["kind"] == format!("{:?}", written.app.kind)
            };
            let workload = items(&simulation["status"]["workloads"]).find(is_own);
            let after = workload.map(|workload| {
                items(&workload["after"])
                    .filter_map(|target| Cluster::named(text(&target["name"])))
                    .collect()
            });
            (is_settled && written.app.kind.serves()).then(|| Prediction {
                app: name.clone(),
                clusters: after.unwrap_or_else(|| binding.clusters.keys().copied().collect()),
                has_unplaced_replicas: workload
                    .is_some_and(|workload| workload["unplacedReplicas"].as_i64() > Some(0)),
            })
        };
        self.intent.now().apps.iter().filter_map(predict).collect()
    }

    pub fn check_prediction(&mut self, predictions: &[Prediction]) {
        for Prediction {
            app,
            clusters,
            has_unplaced_replicas,
        } in predictions
        {
            let Some(binding) = self.written(app).and_then(|written| self.binding(written)) else {
                continue;
            };
            let actual: BTreeSet<_> = binding.clusters.keys().copied().collect();
            let lacks_pods = |cluster: &&Cluster| {
                let held = self.held(**cluster);
                held.live(app)
                    .is_some_and(|copy| held.count_pods(app, Pod::runs) < copy.replicas)
            };
            let message = match actual.iter().find(lacks_pods) {
                _ if actual != *clusters => {
                    format!("is in {actual:?}, and was predicted to be in {clusters:?}")
                }
                Some(cluster) if !has_unplaced_replicas => format!(
                    "lacks pods in {cluster}, and was predicted to have no unplaced replica"
                ),
                _ => continue,
            };
            self.report(Rule::SimulationWrong, app, None, message);
        }
    }
}
