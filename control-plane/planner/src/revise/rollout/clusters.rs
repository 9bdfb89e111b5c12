//! Keeps the list of a rollout's clusters, each with its revision and its clock.

use evenkeel_shared::rollout::{
    ClusterRolloutState as State, ClusterRolloutStatus, RolloutPhase, StagedRolloutStatus,
};
use evenkeel_stages::{
    checks,
    strategy::{Stage, Strategy},
};

use super::{
    Draft,
    health::{Participant, Participants},
    notes::{Note, Remark},
};
use crate::{input::failover::APPLICATION_PRODUCER, observe::tasks, revise::selection::Selector};

/// Takes a revision that is held back from a cluster once its window has closed, because the hold may end at any time.
fn end_with_window(draft: &mut Draft, stage: &Stage, cluster: &mut ClusterRolloutStatus) {
    let is_starting = matches!(cluster.state, Some(State::Updating | State::Pending));
    let previous = cluster
        .previous_revision
        .filter(|number| is_starting && *number < cluster.revision);
    let Some(previous) = previous else { return };
    if stage.windows().is_open(draft.now) {
        return draft.await_closing(stage);
    }
    (cluster.revision, cluster.previous_revision) = (previous, None);
    (cluster.state, cluster.since) = (Some(State::Pending), None);
    cluster.message.clear();
    cluster.stands_in_for.clear();
}

/// Adds and removes the clusters of a rollout, and advances their clocks.
pub(super) fn update_clusters(
    draft: &mut Draft,
    selector: &Selector<'_>,
    participants: &Participants<'_>,
) {
    let before = draft.status.clone();
    let strategy = selector.own().strategy.as_deref();
    let mut clusters = Vec::with_capacity(participants.len());
    for (&name, participant) in participants {
        let mut cluster = before.cluster(name).cloned().unwrap_or_else(|| {
            let revision = if selector.has_returned_with_latest(&before, participant.view) {
                before.revision
            } else {
                selector.own().revision_for(&before, participant.view)
            };
            let state = match (revision == before.revision, before.is_running()) {
                (true, true) => State::Updating,
                (true, false) => State::Updated,
                (false, _) => State::Pending,
            };
            ClusterRolloutStatus {
                name: name.to_owned(),
                revision,
                state: Some(state),
                ..ClusterRolloutStatus::default()
            }
        });
        if participant.has_applied {
            cluster.previous_revision = None;
        }
        if cluster.state == Some(State::Pending) && before.phase == Some(RolloutPhase::Succeeded) {
            cluster.message.clear();
        }
        if let Some(strategy) = strategy {
            follow_stage(draft, &before, strategy, participant, &mut cluster);
        }
        clusters.push(cluster);
    }
    clusters.extend(
        before
            .clusters
            .iter()
            .filter(|cluster| !participants.contains_key(cluster.name.as_str()))
            .filter_map(|cluster| left(selector, &before, cluster)),
    );
    clusters.sort_by(|a, b| a.name.cmp(&b.name));
    // A revision that no cluster of a stage has applied is not why the workload has left that stage.
    draft.status.stages.retain(|stage| {
        let mut left = before
            .clusters
            .iter()
            .filter(|cluster| cluster.stage == stage.name)
            .peekable();
        let is_untouched = |cluster: &ClusterRolloutStatus| {
            cluster.state == Some(State::Pending) || cluster.previous_revision.is_some()
        };
        stage.end_time.is_some()
            || clusters.iter().any(|cluster| cluster.stage == stage.name)
            || left.peek().is_none()
            || !left.all(is_untouched)
    });
    let has_failed = |cluster: &ClusterRolloutStatus| cluster.state == Some(State::Failed);
    let failed = clusters.iter().filter(|cluster| {
        has_failed(cluster) && !before.cluster(&cluster.name).is_some_and(has_failed)
    });
    draft.notes.extend(failed.cloned().map(Note::ClusterFailed));
    draft.status.clusters = clusters;
}

/// Gives a cluster its stage and the stable revision where it may have that, and advances its clock.
fn follow_stage(
    draft: &mut Draft,
    before: &StagedRolloutStatus,
    strategy: &Strategy,
    participant: &Participant<'_>,
    cluster: &mut ClusterRolloutStatus,
) {
    let name = participant.view.name.as_str();
    let stage = strategy.stage_of(participant.view);
    cluster.stage.clone_from(&stage.name);
    let stable = before.stable_revision;
    let is_rolled_back = before.phase == Some(RolloutPhase::RolledBack);
    let is_new = before.cluster(name).is_none() && !draft.unchanged.contains(name);
    draft.unapproved.remember(cluster, stable, is_new);
    if participant.has_work && draft.unapproved.stages.contains(&stage.name) {
        cluster.previous_revision.take_if(|previous| *previous == 0);
    }
    if draft.unapproved.withholds(cluster, stable) {
        cluster.message = Remark::Unapproved(&stage.name, stable).to_string();
    } else if cluster.revision < stable
        || (is_rolled_back
            && cluster.revision > stable
            && !draft.unapproved.stages.contains(&stage.name))
    {
        cluster.message.clear();
        // No stage opens after a rollback, so a cluster with a copy catches up here.
        let is_due = is_rolled_back && participant.is_available;
        if cluster.revision == 0 {
            cluster.revision = stable;
        } else if is_due && stage.windows().is_open(draft.now) {
            cluster.previous_revision = Some(std::mem::replace(&mut cluster.revision, stable));
        } else if is_due {
            cluster.message = Remark::Window(stage, draft.now).to_string();
            draft.await_window(stage);
        } else if is_rolled_back {
            cluster.message = Remark::NotReadyOrSuspended.to_string();
        }
    }
    if participant.is_held {
        end_with_window(draft, stage, cluster);
    }
    // After a rollout has ended, only the clusters that catch up are watched.
    let is_watched = match cluster.state {
        Some(State::Pending | State::Unchanged) => false,
        Some(State::Updated) => before.is_running(),
        _ => cluster.revision == before.revision && !is_rolled_back,
    };
    if is_watched {
        let left = checks::advance(
            cluster,
            participant.evidence(),
            participant.soak,
            strategy.progress_deadline,
            draft.now,
        );
        draft.requeue_within(left.into_iter().chain(participant.untrusted_for).min());
    }
}

/// Returns the entry of a cluster that the workload has left, if that still matters. A failure must count even if application failover takes
/// the cluster out of the placement before the deadline.
fn left(
    selector: &Selector<'_>,
    before: &StagedRolloutStatus,
    left: &ClusterRolloutStatus,
) -> Option<ClusterRolloutStatus> {
    let is_evicted = tasks::of(&selector.binding.spec, &left.name)
        .is_some_and(|task| task.producer == APPLICATION_PRODUCER);
    let has_failed = match left.state {
        Some(State::Failed) => true,
        Some(State::Pending | State::Unchanged) => false,
        _ => is_evicted,
    };
    if has_failed && before.is_running() {
        return Some(ClusterRolloutStatus {
            state: Some(State::Failed),
            since: None,
            ..left.clone()
        });
    }
    let has_to_catch_up = before.phase == Some(RolloutPhase::Succeeded)
        && left.state == Some(State::Pending)
        && selector.is_leaving(&left.name);
    has_to_catch_up.then(|| left.clone())
}
