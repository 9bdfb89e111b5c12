//! A stage that does not have the workload hands its soak and its checks to the first cluster that does. That cluster goes alone.

use evenkeel_shared::rollout::{ClusterRolloutState as State, ClusterRolloutStatus};
use evenkeel_stages::strategy::Stage;

use super::{Progress, is};
use crate::objects::binding;

impl Progress<'_> {
    /// Returns the stages with a soak or a check that the revision has left out since it last passed one.
    pub(super) fn handed_over_to(&self, stage: &Stage) -> Vec<String> {
        let status = &self.draft.status;
        let mut names = Vec::new();
        if !status.is_running()
            || status.has_passed(&stage.name)
            || !binding::runs_pods(&self.selector.binding.spec)
        {
            return names;
        }
        for earlier in self
            .strategy
            .stages
            .iter()
            .take_while(|earlier| earlier.name != stage.name)
        {
            if status.has_passed(&earlier.name) {
                names.clear();
            } else if self.members(earlier).next().is_none()
                && (earlier.soak > 0 || !earlier.checks().is_empty())
            {
                names.push(earlier.name.clone());
            }
        }
        names
    }

    /// Returns the cluster of a stage that stands in for earlier ones. One that has died with the revision still does, so that the
    /// revision cannot go from one cluster to the next.
    pub(super) fn stand_in<'s>(&'s self, stage: &'s Stage) -> Option<&'s ClusterRolloutStatus> {
        self.members(stage).find(|cluster| {
            let can_answer =
                self.participants
                    .get(cluster.name.as_str())
                    .is_some_and(|participant| {
                        participant.is_available
                            || (participant.has_applied && !participant.view.ready)
                    });
            !cluster.stands_in_for.is_empty() && (can_answer || is(cluster, &State::Updated))
        })
    }

    /// Returns whether the other clusters of a stage wait for one that stands in.
    pub(super) fn awaits_stand_in(&self, stage: &Stage) -> bool {
        self.stand_in(stage)
            .is_some_and(|cluster| !is(cluster, &State::Updated))
    }

    /// Makes the first available cluster that has just got the revision stand in, if a stage needs one.
    pub(super) fn choose_stand_in(&mut self, stage: &Stage) {
        let handed_over = self.handed_over_to(stage);
        if handed_over.is_empty() || self.stand_in(stage).is_some() {
            return;
        }
        let first = self
            .provers(stage)
            .find(|cluster| is(cluster, &State::Updating))
            .map(|cluster| cluster.name.clone());
        if let Some(cluster) = self
            .draft
            .status
            .clusters
            .iter_mut()
            .find(|cluster| Some(&cluster.name) == first.as_ref())
        {
            cluster.stands_in_for = handed_over;
        }
    }
}
