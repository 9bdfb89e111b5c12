//! Pauses a rollout that has failed, or rolls it back and watches the rollback.

use evenkeel_shared::rollout::{ClusterRolloutState as State, ClusterRolloutStatus, RolloutPhase};

use super::{
    Draft,
    health::Participants,
    notes::{Named, Note},
    stages::is,
    unapproved::Unapproved,
};
use crate::memory::rollout::{Blame, Failure};

/// Returns why a stored rollout is rolled back.
pub(super) fn stored(rollout: &crate::memory::TrackedRollout) -> Option<Failure> {
    let status = rollout
        .status
        .as_ref()
        .filter(|status| status.phase == Some(RolloutPhase::RolledBack))?;
    let failure = rollout.memory.failure.clone()?;
    (failure.revision == status.revision).then_some(failure)
}

/// Ends the latest revision in a stage: rolls it back if `rolls_back` and there is a stable one, and else pauses it.
pub(super) fn fail(draft: &mut Draft, rolls_back: bool, stage: &str, blame: Blame) {
    let status = &mut draft.status;
    if rolls_back && let Some(proven) = draft.proven.take() {
        status.stable_revision = proven;
    }
    let stable = status.stable_revision;
    let was_paused = status.has_failed();
    let rolls_back = rolls_back && stable > 0;
    let changed: Vec<_> = status
        .clusters
        .iter()
        .filter(|cluster| ![0, stable].contains(&cluster.revision))
        .filter(|_| rolls_back)
        .map(|cluster| Named::new(&cluster.name, ""))
        .collect();
    stage.clone_into(&mut status.stage);
    status.phase = Some(if rolls_back {
        RolloutPhase::RolledBack
    } else {
        RolloutPhase::Paused
    });
    for cluster in status
        .clusters
        .iter_mut()
        .filter(|cluster| rolls_back && cluster.revision > 0)
    {
        let failure = is(cluster, &State::Failed).then(|| std::mem::take(&mut cluster.message));
        return_to_stable(cluster, stable, &draft.unapproved);
        if let Some(message) = failure {
            (cluster.state, cluster.message) = (Some(State::Failed), message);
        }
    }
    let failure = Failure {
        revision: status.revision,
        stage: stage.to_owned(),
        rolled_back_to: rolls_back.then_some(stable),
        blame,
    };
    if rolls_back || !was_paused {
        draft.notes.push(Note::Failed(failure.clone(), Vec::new()));
    }
    draft.state = Some(Note::Failed(failure.clone(), changed));
    draft.failure = Some(failure);
}

/// Gives a cluster the stable revision at once if it may have that, and forgets its progress.
pub(super) fn return_to_stable(
    cluster: &mut ClusterRolloutStatus,
    stable: i64,
    unapproved: &Unapproved,
) {
    let revision = unapproved.fallback(cluster, stable);
    *cluster = ClusterRolloutStatus {
        name: std::mem::take(&mut cluster.name),
        stage: std::mem::take(&mut cluster.stage),
        revision,
        state: Some(State::Pending),
        ..ClusterRolloutStatus::default()
    };
}

/// Names the clusters that are not healthy with the stable revision. One may have been unreachable during the rollback.
pub(super) fn watch_rollback(draft: &mut Draft, participants: &Participants<'_>) {
    let stable = draft.status.stable_revision;
    let is_unapproved =
        |cluster: &ClusterRolloutStatus| draft.unapproved.stages.contains(&cluster.stage);
    let watched = || {
        participants.iter().filter(|(name, participant)| {
            participant.is_available
                && draft
                    .status
                    .cluster(name)
                    .is_some_and(|cluster| cluster.revision == stable)
        })
    };
    let waiting = draft
        .status
        .clusters
        .iter()
        .filter(|cluster| cluster.revision != stable && !is_unapproved(cluster));
    let pending = watched()
        .filter_map(|(name, participant)| Some(Named::new(name, participant.problem.as_deref()?)))
        .chain(draft.unapproved.passed_by(&draft.status))
        .chain(Named::all(waiting))
        .collect();
    draft.state = draft
        .failure
        .clone()
        .map(|failure| Note::Failed(failure, pending));
}
