//! Keeps the list of a rollout's clusters, each with its revision and its clock.

use evenkeel_shared::rollout::{ClusterRolloutState as State, ClusterRolloutStatus, RolloutPhase};
use evenkeel_stages::{clock, sequence::describe_window};

use super::{Draft, health::Participants, selection::Selector, strategy::Stage};
use crate::{events::TemplateEvent, failover::APPLICATION_PRODUCER};

/// Takes a revision that is held back from a cluster once its window has closed, because the hold may end at any time.
fn end_with_window(draft: &mut Draft, stage: &Stage, cluster: &mut ClusterRolloutStatus) {
    let is_starting = matches!(cluster.state, Some(State::Updating | State::Pending));
    let previous = (cluster.previous_revision).filter(|one| is_starting && *one < cluster.revision);
    let Some(previous) = previous else { return };
    if stage.windows().is_open(draft.now) {
        return draft.await_closing(stage);
    }
    (cluster.revision, cluster.previous_revision) = (previous, None);
    (cluster.state, cluster.since) = (Some(State::Pending), None);
    cluster.message.clear();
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
            let revision = selector.own().revision_for(&before, participant.view);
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
            let stage = strategy.stage_of(participant.view);
            cluster.stage.clone_from(&stage.name);
            let stable = before.stable_revision;
            let is_rolled_back = before.phase == Some(RolloutPhase::RolledBack);
            let is_new = before.cluster(name).is_none() && !draft.unchanged.contains(name);
            draft.unapproved.remember(&mut cluster, stable, is_new);
            if participant.has_work && draft.unapproved.stages.contains(&stage.name) {
                cluster.previous_revision.take_if(|previous| *previous == 0);
            }
            if let Some(service) = selector.unapproved_service(name) {
                (cluster.revision, cluster.previous_revision) = (0, None);
                (cluster.state, cluster.since) = (Some(State::Pending), None);
                cluster.message = format!("{service} has no approval for stage {}", stage.name);
                (draft.unapproved_service).get_or_insert_with(|| {
                    format!("{}, so {name} does not get the workload.", cluster.message)
                });
                draft.requeue_within(Some(super::SERVICE_CHECK_SECONDS));
            } else if draft.unapproved.withholds(&cluster, stable) {
                cluster.message =
                    format!("stage {} has no approval of revision {stable}", stage.name);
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
                    cluster.previous_revision =
                        Some(std::mem::replace(&mut cluster.revision, stable));
                } else if is_due {
                    cluster.message = format!("it waits for {}", describe_window(stage, draft.now));
                    draft.await_window(stage);
                } else if is_rolled_back {
                    "it is not Ready, or is suspended".clone_into(&mut cluster.message);
                }
            }
            if participant.is_held {
                end_with_window(draft, stage, &mut cluster);
            }
            // After a rollout has ended, only the clusters that catch up are watched, and they need no soak.
            let soak = if before.is_running() { stage.soak } else { 0 };
            let is_watched = match cluster.state {
                Some(State::Pending | State::Unchanged) => false,
                Some(State::Updated) => before.is_running(),
                _ => cluster.revision == before.revision && !is_rolled_back,
            };
            if is_watched {
                let left = clock::advance(
                    &mut cluster,
                    (&participant.health, participant.generation),
                    soak,
                    strategy.progress_deadline,
                    draft.now,
                );
                draft.requeue_within(left.into_iter().chain(participant.untrusted_for).min());
            }
        }
        clusters.push(cluster);
    }
    // A failure must count even if application failover takes the cluster out of the placement before the deadline.
    for left in before
        .clusters
        .iter()
        .filter(|one| !participants.contains_key(one.name.as_str()))
    {
        let mut tasks = selector.binding.spec.graceful_eviction_tasks.iter();
        let is_evicted = tasks
            .any(|task| task.from_cluster == left.name && task.producer == APPLICATION_PRODUCER);
        let has_failed = match left.state {
            Some(State::Failed) => true,
            Some(State::Pending | State::Unchanged) => false,
            _ => is_evicted,
        };
        if has_failed && before.is_running() {
            clusters.push(ClusterRolloutStatus {
                state: Some(State::Failed),
                since: None,
                ..left.clone()
            });
        } else if before.phase == Some(RolloutPhase::Succeeded)
            && left.state == Some(State::Pending)
            && selector.is_leaving(&left.name)
        {
            // It has yet to catch up.
            clusters.push(left.clone());
        }
    }
    clusters.sort_by(|a, b| a.name.cmp(&b.name));
    // A revision that no cluster of a stage has applied is not why the workload has left that stage.
    draft.status.stages.retain(|stage| {
        let mut left = before
            .clusters
            .iter()
            .filter(|one| one.stage == stage.name)
            .peekable();
        let is_untouched = |one: &ClusterRolloutStatus| {
            one.state == Some(State::Pending) || one.previous_revision.is_some()
        };
        stage.end_time.is_some()
            || clusters.iter().any(|one| one.stage == stage.name)
            || left.peek().is_none()
            || !left.all(is_untouched)
    });
    for cluster in clusters
        .iter()
        .filter(|one| one.state == Some(State::Failed))
    {
        if before
            .cluster(&cluster.name)
            .is_none_or(|known| known.state != cluster.state)
        {
            let ClusterRolloutStatus {
                name,
                stage,
                revision,
                message,
                ..
            } = cluster;
            let message = format!(
                "Revision {revision} is not healthy in cluster {name} of stage {stage}: {message}"
            );
            draft.record(
                TemplateEvent::warning("RolloutClusterFailed", &message),
                name,
            );
        }
    }
    draft.status.clusters = clusters;
}
