//! Chooses the clusters of an open stage that get the latest revision next.

use evenkeel_shared::rollout::ClusterRolloutState as State;
use evenkeel_stages::strategy::Stage;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Progress, is};

impl Progress<'_> {
    /// Takes the revision back from the clusters that wait for another rollout and are untouched so far, if a cluster before them
    /// is pending. The other rollout may be waiting in that one.
    fn give_way(&mut self, stage: &Stage) {
        let first = self
            .provers(stage)
            .find(|cluster| is(cluster, &State::Pending))
            .map(|cluster| cluster.name.clone());
        let Some(first) = first else { return };
        for cluster in self
            .draft
            .status
            .clusters
            .iter_mut()
            .filter(|cluster| cluster.stage == stage.name && cluster.name > first)
        {
            let is_blocked = self
                .participants
                .get(cluster.name.as_str())
                .is_some_and(|participant| participant.is_blocked);
            if is_blocked
                && is(cluster, &State::Updating)
                && let Some(previous) = cluster.previous_revision.take()
            {
                (cluster.revision, cluster.state, cluster.since) =
                    (previous, Some(State::Pending), None);
                cluster.stands_in_for.clear();
                cluster.message.clear();
            }
        }
    }

    /// Gives the latest revision to as many of a stage's waiting clusters as its concurrency allows.
    pub(super) fn open_clusters(&mut self, stage: &Stage) {
        self.give_way(stage);
        self.choose_stand_in(stage);
        if self.awaits_stand_in(stage) {
            return;
        }
        let revision = self.draft.status.revision;
        let stable = self.draft.status.stable_revision;
        let mut free = stage
            .concurrency(self.members(stage).count())
            .saturating_sub(self.updating(stage).count());
        if self.stand_in(stage).is_none() && !self.handed_over_to(stage).is_empty() {
            free = free.min(1);
        }
        let waiting = self
            .provers(stage)
            .filter(|cluster| is(cluster, &State::Pending));
        let mut waiting: Vec<_> = waiting
            .filter_map(|cluster| {
                Some((
                    cluster.revision,
                    self.participants.get(cluster.name.as_str())?,
                ))
            })
            .collect();
        // The clusters of a superseded revision come first, because that may be what left them unhealthy. Rollouts that share a
        // dependency wait for each other, so they all go by name.
        if !self
            .selector
            .snapshot
            .rollout
            .dependencies
            .iter()
            .any(|dependency| dependency.is_shared)
        {
            waiting.sort_by_key(|(current, participant)| {
                (*current == stable, participant.is_healthy())
            });
        }
        for (_, participant) in waiting.into_iter().take(free) {
            if participant.untrusted_for.is_some() {
                self.draft.requeue_within(participant.untrusted_for);
                continue;
            }
            let previous = self
                .selector
                .stored
                .map(|stored| self.selector.effective_revision(stored, participant.view));
            let clusters = &mut self.draft.status.clusters;
            if let Ok(index) =
                clusters.binary_search_by(|cluster| cluster.name.cmp(&participant.view.name))
            {
                let cluster = &mut clusters[index];
                // A superseded revision that was held back has never been there.
                let previous = if participant.is_held {
                    cluster.previous_revision.or(previous)
                } else {
                    previous
                };
                (cluster.revision, cluster.previous_revision) = (revision, previous);
                (cluster.state, cluster.since) =
                    (Some(State::Updating), Some(Time(self.draft.now)));
                cluster.message.clear();
            }
        }
        self.choose_stand_in(stage);
    }
}
