//! Finds the templates that a loss only takes copies from, without scheduling them. An add-on is in every cluster, so scheduling it for
//! the loss of each would cost the square of the fleet.

use evenkeel_control_plane_common::cache::quotas;
use evenkeel_explain::simulation::is_scaled_to_zero;
use evenkeel_planner::relations::index::Edge;
use evenkeel_shared::{condition, well_known, work::Work};

use super::Assumptions;
use crate::propagation::{
    decode,
    inputs::{Inputs, index::TemplateKey},
};

impl Assumptions {
    /// Takes the unharmed templates out of the affected ones. One that follows a workload is still scheduled if that moves.
    pub(super) fn omit_unharmed(&mut self, inputs: &Inputs) {
        // Fewer nodes and assumed objects can harm the copies that remain.
        if self.losses.iter().any(|cluster| !cluster.lost) || !self.overlay.objects.is_empty() {
            return;
        }
        let limited = quotas::namespaces(&inputs.store);
        let endpoints = inputs.relations.edges(Edge::LeadsTo);
        let mut affected = std::mem::take(&mut self.affected);
        affected.retain(|key| {
            // The quota that a lost copy frees may let another workload move.
            let frees_quota = key.namespace().is_some_and(|name| limited.contains(name));
            let takes_requests = endpoints.sources_of(key).into_iter().next().is_some();
            frees_quota
                || takes_requests
                || !inputs.relations.presence.is_without_choice(key)
                || !self.keeps_a_copy(inputs, key)
        });
        self.affected = affected;
    }

    /// Returns whether a Ready cluster has a copy that has come as far as the lost ones.
    fn keeps_a_copy(&self, inputs: &Inputs, key: &TemplateKey) -> bool {
        let work_in = |cluster: &str| {
            let name = inputs.work_name_in(key, cluster)?;
            let stored = inputs.store.get(&inputs.work_key(cluster, &name))?;
            decode::<Work>(&stored.json).ok()
        };
        let lost: Vec<_> = self
            .losses
            .iter()
            .filter_map(|lost| work_in(&lost.name))
            .collect();
        let has_reported = |work: &Work| {
            work.status
                .as_ref()
                .is_some_and(|status| !status.conditions.is_empty())
        };
        let needs_applied = lost.iter().any(has_reported);
        let needs_pods = !lost.iter().all(is_scaled_to_zero);
        let ready = self.fleet.iter().filter(|view| view.ready);
        ready.filter_map(|view| work_in(&view.name)).any(|work| {
            work.metadata.deletion_timestamp.is_none()
                && (!needs_applied || is_applied(&work))
                && !(needs_pods && is_scaled_to_zero(&work))
        })
    }
}

fn is_applied(work: &Work) -> bool {
    let status = work.status.as_ref();
    let applied =
        status.and_then(|status| condition::find(&status.conditions, well_known::APPLIED));
    applied.is_some_and(|applied| applied.status == "True")
}
