//! A revision is proven only by pods that have run it. One that no pod has, because of a partition, `OnDelete` or zero replicas, still passes
//! its stages with a warning. It is judged when its first pods come, and a
//! rollback returns to the last revision that pods have run.

use evenkeel_interpreter::Interpreter;
use evenkeel_shared::rollout::{
    ClusterRolloutState as State, ClusterRolloutStatus, RevisionObject, RolloutPhase,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Draft, notes::Note};
use crate::{
    input::rollouts::selects_pods,
    observe::{
        copy::available_pods,
        reports::{has_pods_of_manifest, has_run_manifest},
    },
    revise::selection::Selector,
};

/// Returns whether a revision has other pods than the last proven one, and none of some clusters has run one.
pub(super) fn lacks_proof<'a>(
    draft: &Draft,
    selector: &Selector<'_>,
    mut clusters: impl Iterator<Item = &'a ClusterRolloutStatus>,
) -> bool {
    let status = &draft.status;
    let content = |number: i64| selector.content_of(status, number);
    let Some((latest, proven)) =
        content(status.revision).zip(content(draft.proven.unwrap_or(status.stable_revision)))
    else {
        return false;
    };
    let since = status
        .stages
        .first()
        .and_then(|stage| Some(stage.start_time.as_ref()?.0));
    let has_run = |cluster: &ClusterRolloutStatus| {
        selector
            .snapshot
            .works
            .get(&cluster.name)
            .is_some_and(|work| latest.is_in(work) && has_run_manifest(work, since))
    };
    let pods = Interpreter::pod_templates(&latest.object);
    let differs = |object: &RevisionObject| {
        !selects_pods(&object.group, &object.kind)
            && !status
                .objects(draft.proven.unwrap_or(status.stable_revision))
                .contains(object)
    };
    let has_other_configuration =
        !pods.is_empty() && status.objects(status.revision).iter().skip(1).any(differs);
    (has_other_configuration || pods != Interpreter::pod_templates(&proven.object))
        && !clusters.any(has_run)
}

/// Forgets the last proven revision once pods have run the stable one.
pub(super) fn update(draft: &mut Draft, selector: &Selector<'_>) {
    let is_stored = selector
        .stored
        .is_some_and(|stored| stored.stable_revision == draft.status.revision);
    if draft.proven.is_some()
        && is_stored
        && !draft.status.is_running()
        && !lacks_proof(draft, selector, draft.status.clusters.iter())
    {
        draft.proven = None;
    }
}

/// Returns whether the latest revision has passed stages without pods, and has some now.
fn has_first_pods(draft: &Draft, selector: &Selector<'_>) -> bool {
    let revision = draft.status.revision;
    let Some(stored) = selector.stored.filter(|stored| stored.revision == revision) else {
        return false;
    };
    if stored.is_running() {
        // The record of an earlier release says nothing about replicas. Pods that serve already show that there were some.
        let serves = selector.content_of(stored, revision).is_some_and(|latest| {
            let mut works = selector.snapshot.works.values();
            works.any(|work| latest.is_in(work) && available_pods(work) > 0)
        });
        return selector.info.replicas > Some(0)
            && !selector.own().had_replicas(revision)
            && !serves;
    }
    // The run that has succeeded is all the proof that a CronJob can give.
    let is_unjudged = stored.stable_revision == revision
        && draft.proven.is_some()
        && draft.reopened != Some(revision)
        && selector.info.kind != "CronJob";
    is_unjudged
        && selector.content_of(stored, revision).is_some_and(|latest| {
            selector
                .snapshot
                .works
                .values()
                .any(|work| latest.is_in(work) && has_pods_of_manifest(work, None))
        })
}

/// Begins the stages again when a revision gets its first pods. Each cluster keeps its revision, and each stage its approval. A user
/// who has stopped a workload for a migration must not get the earlier image back.
pub(super) fn judge_first_pods(draft: &mut Draft, selector: &Selector<'_>) {
    if !has_first_pods(draft, selector) {
        return;
    }
    let status = &mut draft.status;
    if !status.is_running() {
        status.phase = Some(RolloutPhase::Progressing);
        draft.reopened = Some(status.revision);
    }
    status.stages.clear();
    status.checks.clear();
    for cluster in &mut status.clusters {
        if matches!(
            cluster.state,
            Some(State::Soaking | State::Scaling | State::Updated)
        ) {
            cluster.state = Some(State::Updating);
            cluster.since = Some(Time(draft.now));
            cluster.healthy_seconds = None;
        }
    }
    draft.notes.push(Note::HasFirstPods);
}
