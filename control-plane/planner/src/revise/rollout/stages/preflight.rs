//! Keeps the first stage closed until each available cluster has answered the dry run of the revision.

use evenkeel_shared::{
    gates::preflight::{PreflightResult, PreflightStatus},
    rollout::{ClusterRolloutState as State, ClusterRolloutStatus, RolloutPhase},
};

use super::{Progress, is};
use crate::revise::rollout::notes::{Named, Note};

impl Progress<'_> {
    /// Returns the clusters that have yet to get the revision, each with its answer. There are none once a stage has opened.
    fn dry_runs(&self) -> impl Iterator<Item = (&ClusterRolloutStatus, Option<&PreflightStatus>)> {
        let status = &self.draft.status;
        let is_due = self.strategy.has_preflight && status.stages.is_empty();
        status
            .clusters
            .iter()
            .filter(move |cluster| is_due && is(cluster, &State::Pending))
            .map(|cluster| {
                let mut answers = status.preflight.iter();
                (
                    cluster,
                    answers.find(|answer| {
                        answer.cluster == cluster.name && answer.revision == status.revision
                    }),
                )
            })
    }

    /// Returns whether the preflight keeps the revision out, and says why. A rejection pauses the rollout for as long as it lasts.
    pub(super) fn awaits_preflight(&mut self) -> bool {
        let mut rejecting = Vec::new();
        let mut silent = Vec::new();
        for (cluster, answer) in self
            .dry_runs()
            .filter(|(cluster, _)| self.is_available(cluster))
        {
            match answer {
                Some(one) if one.result == Some(PreflightResult::Rejected) => {
                    rejecting.push(Named::new(&one.cluster, &one.message));
                }
                Some(_) => {}
                None => silent.push(Named::new(&cluster.name, "")),
            }
        }
        let (phase, note) = match (rejecting.is_empty(), silent.is_empty()) {
            (true, true) => return false,
            (true, false) => (RolloutPhase::Progressing, Note::AwaitsPreflight(silent)),
            (false, _) => (RolloutPhase::Paused, Note::PreflightRejected(rejecting)),
        };
        self.draft.status.stage.clear();
        (self.draft.status.phase, self.draft.state) = (Some(phase), Some(note));
        true
    }

    /// Warns of the clusters whose dry run has proven nothing, when the first stage opens.
    pub(super) fn warn_of_unchecked(&mut self) {
        let unchecked: Vec<_> = self
            .dry_runs()
            .filter(|(_, answer)| {
                answer.is_none_or(|answer| answer.result != Some(PreflightResult::Accepted))
            })
            .map(|(cluster, answer)| {
                Named::new(&cluster.name, answer.map_or("", |answer| &answer.message))
            })
            .collect();
        if !unchecked.is_empty() {
            self.draft.notes.push(Note::PreflightIncomplete(unchecked));
        }
    }
}
