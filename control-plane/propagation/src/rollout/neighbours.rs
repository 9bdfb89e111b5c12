//! Keeps together the rollouts of workloads that share a changed dependency. A cluster has one content of it for all of them.
//!
//! 1. A revision does not become stable before its neighbours have passed their stages too, because a rollback of theirs sets the
//!    dependency back.
//! 2. While a neighbour is rolled back, all clusters run the stable revision, which is the one that has that content. The stages
//!    begin again when the neighbour goes on.
//! 3. A cluster gives up a superseded revision that it was still waiting for. The content of that would otherwise arrive as the oldest,
//!    although no neighbour's stage was ever opened for it.

use evenkeel_shared::{
    rollout::{
        ClusterRolloutState as State, RevisionObject, RolloutPhase, StagedRollout,
        StagedRolloutStatus,
    },
    state::WorkloadState,
};

use super::{Draft, failure::return_to_stable, health::Participants, stages::is};
use crate::events::TemplateEvent;

/// Returns whether the latest revision has another content of a dependency than the stable one. It is internal.
#[doc(hidden)]
pub fn changes(status: &StagedRolloutStatus, dependency: &RevisionObject) -> bool {
    let snapshot = |revision: i64| {
        let mut objects = status.objects(revision).iter();
        let object = objects.find(|object| object.is_same_object(dependency))?;
        Some(&object.snapshot).filter(|name| !name.is_empty())
    };
    (snapshot(status.revision).zip(snapshot(status.stable_revision)))
        .is_some_and(|(latest, stable)| latest != stable)
}

/// Describes the first of `others` that changes a dependency in a cluster together with `own`, and whose status satisfies `matches`.
fn find(
    own: &StagedRolloutStatus,
    others: &[StagedRollout],
    matches: impl Fn(&StagedRolloutStatus) -> bool,
) -> Option<String> {
    others.iter().find_map(|other| {
        let status = other.status.as_ref().filter(|status| {
            matches(status) && (status.clusters.iter()).any(|one| own.cluster(&one.name).is_some())
        })?;
        let mut dependencies = own.objects(own.revision).iter().skip(1);
        let shared = dependencies.find(|one| changes(own, one) && changes(status, one))?;
        let workload = &other.spec.resource;
        Some(format!(
            "{} {}, which shares {} {}",
            workload.kind, workload.name, shared.kind, shared.name
        ))
    })
}

/// Returns what a revision that has passed its stages waits for by rule 1. Its status names no stage meanwhile.
pub(super) fn awaited(own: &StagedRolloutStatus, others: &[StagedRollout]) -> Option<String> {
    let neighbour = find(own, others, |status| {
        status.has_failed() || !status.stage.is_empty()
    })?;
    Some(format!(
        "Revision {} has passed all stages, and waits for the rollout of {neighbour}.",
        own.revision
    ))
}

/// Applies rule 3.
pub(super) fn give_up_superseded(
    status: &mut StagedRolloutStatus,
    participants: &Participants<'_>,
) {
    for cluster in &mut status.clusters {
        if is(cluster, &State::Pending)
            && (participants.get(cluster.name.as_str())).is_some_and(|one| one.is_blocked)
            && let Some(previous) = cluster.previous_revision.take()
        {
            cluster.revision = previous;
        }
    }
}

/// Applies rule 2 to a running rollout. Returns whether a neighbour is rolled back.
pub(super) fn follow_rollback(draft: &mut Draft, others: &[StagedRollout], first: &str) -> bool {
    let status = &mut draft.status;
    let Some(neighbour) = find(status, others, |status| {
        status.phase == Some(RolloutPhase::RolledBack)
    }) else {
        return false;
    };
    let (revision, stable) = (status.revision, status.stable_revision);
    (status.clusters.iter_mut())
        .filter(|one| one.revision > 0 && !is(one, &State::Unchanged))
        .for_each(|one| return_to_stable(one, stable));
    status.phase = Some(RolloutPhase::Progressing);
    status.stages.clear();
    first.clone_into(&mut status.stage);
    let message = format!(
        "The rollout of {neighbour}, is rolled back. Until that goes on, revision {revision} waits and all clusters run revision {stable}."
    );
    draft.obstacle = Some(WorkloadState::RolloutPaused);
    if draft.status.message != message {
        draft.record(TemplateEvent::warning("RolloutPaused", &message), "");
        draft.status.message = message;
    }
    true
}
