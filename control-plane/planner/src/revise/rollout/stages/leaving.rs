//! A running rollout gives nothing to a copy that is leaving. Afterwards that copy is listed as Pending, and stays as it is until it
//! may catch up like a cluster that was skipped.

use evenkeel_shared::rollout::{ClusterRolloutState as State, ClusterRolloutStatus};
use evenkeel_stages::sequence::Staged as _;

use super::Progress;
use crate::{
    input::find_cluster,
    revise::rollout::notes::{Gate, Remark},
};

impl Progress<'_> {
    /// Lists the leaving copies that lack the revision which has just become stable. One that does not have the `replaced` revision
    /// either is listed with revision 0.
    pub(super) fn hold_leaving_copies(&mut self, replaced: i64) {
        let selector = self.selector;
        let status = &mut self.draft.status;
        for (name, work) in &selector.snapshot.works {
            let position = status
                .clusters
                .binary_search_by(|cluster| cluster.name.cmp(name));
            if !selector.is_leaving(name) {
                continue;
            }
            let Some(index) = position.err() else {
                continue;
            };
            let has = |revision: i64| {
                selector
                    .content_of(status, revision)
                    .is_some_and(|content| content.is_in(work))
                    && selector
                        .awaited_dependency(status, revision, name)
                        .is_none()
            };
            // The Works of dependencies are read only once a rollout is stored as running.
            if !(selector.is_running() && has(status.revision)) {
                let held = ClusterRolloutStatus {
                    name: name.clone(),
                    revision: if has(replaced) { replaced } else { 0 },
                    state: Some(State::Pending),
                    ..ClusterRolloutStatus::default()
                };
                status.clusters.insert(index, held);
            }
        }
    }

    /// Takes the leaving copies off the list that may get the stable revision now, and says what the others wait for.
    pub(super) fn release_leaving_copies(&mut self) {
        let mut clusters = std::mem::take(&mut self.draft.status.clusters);
        clusters.retain_mut(|cluster| {
            self.participants.contains_key(cluster.name.as_str()) || self.keeps_holding(cluster)
        });
        self.draft.status.clusters = clusters;
    }

    fn keeps_holding(&mut self, cluster: &mut ClusterRolloutStatus) -> bool {
        let selector = self.selector;
        let strategy = self.strategy;
        let now = self.draft.now;
        // Scaling to zero has to reach the copy, which then starts no pod.
        let view = find_cluster(selector.snapshot.fleet, &cluster.name);
        if selector.info.replicas == Some(0) {
            return false;
        }
        let Some(view) = view else {
            return false;
        };
        let stage = strategy.stage_of(view);
        let gate = if !view.ready
            || crate::observe::holds::Holds::of(selector.snapshot)
                .in_cluster(&selector.binding.spec, &view.name)
                .is_some()
        {
            Gate::Cluster
        } else if self
            .draft
            .status
            .stages
            .iter()
            .all(|stage| stage.end_time.is_none())
        {
            Gate::Proof
        } else if self.draft.unapproved.stages.contains(&stage.name) {
            Gate::Approval(&stage.name)
        } else if !stage.windows().is_open(now) {
            self.on_closed_window(stage);
            Gate::Window(stage, now)
        } else {
            return false;
        };
        cluster.stage.clone_from(&stage.name);
        cluster.message = Remark::Leaving(gate).to_string();
        true
    }
}
