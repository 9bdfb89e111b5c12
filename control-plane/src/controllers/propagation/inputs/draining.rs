//! Orders a drain, so that pods do not lose their Services, configuration or permissions before they have left.

use std::collections::BTreeSet;

use evenkeel_propagation::{binding::runs_pods, jobs};
use evenkeel_shared::{binding::ResourceBinding, well_known::TAINT_DRAIN};
use serde_json::Value;

use super::{Inputs, decode, index::TemplateKey};

impl Inputs {
    /// Returns the draining clusters that a template without pods is leaving, and that still run a workload of its namespace. A
    /// cluster-scoped template waits for all workloads.
    pub(crate) fn needed_in(
        &self,
        key: &TemplateKey,
        binding: Option<&ResourceBinding>,
    ) -> BTreeSet<String> {
        let tasks = binding
            .filter(|binding| !runs_pods(&binding.spec))
            .into_iter()
            .flat_map(|binding| &binding.spec.graceful_eviction_tasks);
        let is_needed = |cluster: &String| {
            let is_draining = self.fleet.get(cluster).is_some_and(|summary| {
                !summary.terminating && summary.taints.iter().any(|taint| taint.key == TAINT_DRAIN)
            });
            let is_neighbour = |other: &&TemplateKey| {
                key.namespace()
                    .is_none_or(|namespace| other.namespace() == Some(namespace))
            };
            is_draining
                && self
                    .index
                    .templates_in_cluster(cluster)
                    .iter()
                    .filter(is_neighbour)
                    .any(|other| self.is_running(other))
        };
        tasks
            .map(|task| task.from_cluster.clone())
            .filter(is_needed)
            .collect()
    }

    fn is_running(&self, key: &TemplateKey) -> bool {
        let binding = self
            .registry
            .table()
            .find_resource(&key.resource)
            .and_then(|kind| self.locate(kind, key).ok()?.1);
        let is_finished = || {
            self.store
                .get(key)
                .and_then(|object| decode::<Value>(&object.json).ok())
                .is_some_and(|template| jobs::is_finished(&template))
        };
        binding.is_some_and(|binding| runs_pods(&binding.spec)) && !is_finished()
    }
}
