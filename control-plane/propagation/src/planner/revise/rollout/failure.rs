//! Pauses a rollout that has failed, or rolls it back and watches the rollback.

use evenkeel_shared::rollout::{ClusterRolloutState as State, ClusterRolloutStatus, RolloutPhase};

use super::{Draft, health::Participants, stages::is, unapproved::Unapproved};
use crate::{
    events::TemplateEvent, planner::input::rollouts::ROLLBACK_PENDING, status::join_truncated,
};

/// Ends the latest revision in a stage: rolls it back if `rolls_back` and there is a stable one, and else pauses it. `verb` and `why` surround
/// that outcome in the message.
pub(super) fn fail(draft: &mut Draft, rolls_back: bool, stage: &str, (verb, why): (&str, &str)) {
    let status = &mut draft.status;
    if let Some(proven) = draft.proven.take_if(|_| rolls_back) {
        status.stable_revision = proven;
    }
    let revision = status.revision;
    let stable = status.stable_revision;
    let was_paused = status.has_failed();
    let rolls_back = rolls_back && stable > 0;
    let changed: Vec<_> = status
        .clusters
        .iter()
        .filter(|cluster| ![0, stable].contains(&cluster.revision))
        .map(|cluster| cluster.name.clone())
        .collect();
    let (phase, reason, outcome) = if rolls_back {
        (
            RolloutPhase::RolledBack,
            "RolloutRolledBack",
            format!("was rolled back to revision {stable}"),
        )
    } else {
        (
            RolloutPhase::Paused,
            "RolloutPaused",
            "is paused".to_owned(),
        )
    };
    let why = why.trim_end_matches('.');
    status.message = format!("Revision {revision} {verb} stage {stage} and {outcome}. {why}.");
    stage.clone_into(&mut status.stage);
    status.phase = Some(phase);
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
    if rolls_back || !was_paused {
        let event = TemplateEvent::warning(reason, &status.message);
        if rolls_back {
            draft.failure = Some(status.message.clone());
            status.message = format!(
                "{}{ROLLBACK_PENDING}{}.",
                status.message,
                join_truncated(changed)
            );
        }
        draft.record(event, "");
    }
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
    draft.status.message = draft.failure.clone().unwrap_or_default();
    let stable = draft.status.stable_revision;
    let is_unapproved = |one: &ClusterRolloutStatus| draft.unapproved.stages.contains(&one.stage);
    let watched = || {
        participants.iter().filter(|(name, one)| {
            one.is_available
                && (draft.status.cluster(name)).is_some_and(|cluster| cluster.revision == stable)
        })
    };
    let waiting = (draft.status.clusters.iter())
        .filter(|one| one.revision != stable && !is_unapproved(one) && !one.message.is_empty())
        .map(|one| format!("{} ({})", one.name, one.message));
    let pending: Vec<_> = watched()
        .filter_map(|(name, one)| Some(format!("{name} ({})", one.problem()?)))
        .chain(draft.unapproved.describe_clusters(&draft.status))
        .chain(waiting)
        .collect();
    draft.requeue_within(watched().filter_map(|(_, one)| one.untrusted_for).min());
    if !pending.is_empty() {
        draft.status.message = format!(
            "{}{ROLLBACK_PENDING}{}.",
            draft.status.message,
            join_truncated(pending)
        );
    }
}
