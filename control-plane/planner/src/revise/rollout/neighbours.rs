//! Keeps together the rollouts of workloads that share a changed dependency. A cluster has one content of it for all of them.
//! The neighbours of a neighbour are neighbours too.
//!
//! 1. A revision does not become stable before its neighbours have passed their stages too, because a rollback of theirs sets the
//!    dependency back.
//! 2. A cluster gives up a superseded revision that it was still waiting for. The content of that would otherwise arrive as the oldest,
//!    although no neighbour's stage was ever opened for it.
//! 3. While a neighbour has rolled the dependency back, all clusters run the stable revision, which is the one that has that content.
//!    The stages begin again when the neighbour goes on.

use std::{collections::VecDeque, sync::Arc};

use evenkeel_shared::{
    binding::ObjectReference,
    rollout::{
        ClusterRolloutState as State, RevisionObject, RolloutPhase, StagedRollout,
        StagedRolloutStatus,
    },
    state::WorkloadState,
};

use super::{
    Draft,
    failure::return_to_stable,
    health::Participants,
    notes::{Neighbour, Note},
    stages::is,
};
use crate::input::rollouts::adds;

/// Returns whether the latest revision adds a dependency, or has another content of it than the stable one.
pub fn changes(status: &StagedRolloutStatus, dependency: &RevisionObject) -> bool {
    let snapshot = |revision: i64| {
        let mut objects = status.objects(revision).iter();
        let object = objects.find(|object| object.is_same_object(dependency))?;
        Some(&object.snapshot).filter(|name| !name.is_empty())
    };
    adds(status, dependency)
        || snapshot(status.revision)
            .zip(snapshot(status.stable_revision))
            .is_some_and(|(latest, stable)| latest != stable)
}

/// Returns a dependency that two rollouts both change, if they have a cluster in common.
fn shared<'a>(
    own: &'a StagedRolloutStatus,
    other: &StagedRolloutStatus,
) -> Option<&'a RevisionObject> {
    let mut dependencies = own.objects(own.revision).iter().skip(1);
    let shares_cluster = other
        .clusters
        .iter()
        .any(|cluster| own.cluster(&cluster.name).is_some());
    if !shares_cluster {
        return None;
    }
    dependencies.find(|object| changes(own, object) && changes(other, object))
}

/// Returns the nearest neighbour of `own` among `others` whose status satisfies `matches`.
///
/// Of those that are equally near, it takes the last. Rollouts tend to pass in the order of their names, and all that name one are planned
/// and written again when it passes.
fn find(
    own: &StagedRolloutStatus,
    others: &[Arc<StagedRollout>],
    matches: impl Fn(&StagedRolloutStatus) -> bool,
) -> Option<Neighbour> {
    // The search compares all pairs, and usually there is nothing to find.
    if !others.iter().flat_map(|other| &other.status).any(&matches) {
        return None;
    }
    let mut unseen: Vec<_> = others
        .iter()
        .rev()
        .filter_map(|other| Some((&other.spec.resource, other.status.as_ref()?)))
        .collect();
    let mut reached = VecDeque::from([(None::<&ObjectReference>, own)]);
    while let Some((nearer, from)) = reached.pop_front() {
        for (workload, status) in
            unseen.extract_if(.., |(_, status)| shared(from, status).is_some())
        {
            if matches(status) {
                let object = shared(from, status)?.clone();
                return Some(Neighbour {
                    workload: workload.clone(),
                    object,
                    nearer: nearer.cloned(),
                });
            }
            reached.push_back((Some(workload), status));
        }
    }
    None
}

/// Returns what a revision that has passed its stages waits for by rule 1. Its status names no stage meanwhile.
pub(super) fn awaited(
    own: &StagedRolloutStatus,
    others: &[Arc<StagedRollout>],
) -> Option<Neighbour> {
    find(own, others, |status| {
        status.has_failed() || !status.stage.is_empty()
    })
}

/// Returns the neighbour that a rollout follows by rule 3.
fn rolled_back(own: &StagedRolloutStatus, others: &[Arc<StagedRollout>]) -> Option<Neighbour> {
    find(own, others, |status| {
        status.phase == Some(RolloutPhase::RolledBack)
    })
}

/// Returns the neighbour that holds a running rollout, by rule 3 or by rule 1.
pub(crate) fn holding(
    own: &StagedRolloutStatus,
    others: &[Arc<StagedRollout>],
) -> Option<Neighbour> {
    let followed = rolled_back(own, others);
    if followed.is_none() && own.stage.is_empty() {
        return awaited(own, others);
    }
    followed
}

/// Applies rule 2.
pub(super) fn give_up_superseded(
    status: &mut StagedRolloutStatus,
    participants: &Participants<'_>,
) {
    for cluster in &mut status.clusters {
        if is(cluster, &State::Pending)
            && participants
                .get(cluster.name.as_str())
                .is_some_and(|participant| participant.is_blocked)
            && let Some(previous) = cluster.previous_revision.take()
        {
            cluster.revision = previous;
        }
    }
}

/// Returns the workloads that share a changed dependency, each with the stage that it has yet to open.
pub(super) fn sharing<'a>(
    own: &StagedRolloutStatus,
    others: &'a [Arc<StagedRollout>],
) -> Vec<(String, Option<&'a str>)> {
    let with_stage = |other: &'a Arc<StagedRollout>| {
        let workload = &other.spec.resource;
        let status = other
            .status
            .as_ref()
            .filter(|status| shared(own, status).is_some())?;
        let is_open = status.stages.iter().any(|stage| stage.name == status.stage);
        let is_approved = status
            .approvals
            .iter()
            .any(|approval| approval.stage == status.stage);
        let is_gated = !(is_open || is_approved || status.stage.is_empty());
        Some((
            format!("{} {}", workload.kind, workload.name),
            is_gated.then_some(status.stage.as_str()),
        ))
    };
    others.iter().filter_map(with_stage).collect()
}

/// Applies rule 3 to a running rollout. Returns whether a neighbour is rolled back.
pub(super) fn follow_rollback(
    draft: &mut Draft,
    others: &[Arc<StagedRollout>],
    first: &str,
) -> bool {
    let status = &mut draft.status;
    let Some(neighbour) = rolled_back(status, others) else {
        return false;
    };
    let stable = status.stable_revision;
    status
        .clusters
        .iter_mut()
        .filter(|cluster| cluster.revision > 0 && !is(cluster, &State::Unchanged))
        .for_each(|cluster| return_to_stable(cluster, stable, &draft.unapproved));
    status.phase = Some(RolloutPhase::Progressing);
    status.stages.clear();
    first.clone_into(&mut status.stage);
    let except = draft.unapproved.passed_by(status);
    draft.obstacle = Some(WorkloadState::RolloutPaused);
    draft.state = Some(Note::FollowsRollback {
        neighbour,
        stable,
        except,
    });
    true
}
