//! A revision is proven only by pods that have run it. One that no pod has, because of a partition, `OnDelete` or zero replicas, still passes
//! its stages with a warning. A rollback then returns to the last revision that pods have run.

use evenkeel_interpreter::Interpreter;
use evenkeel_shared::rollout::ClusterRolloutStatus;

use super::Draft;
use crate::{observe::reports::has_run_manifest, revise::selection::Selector};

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
    Interpreter::pod_templates(&latest.object) != Interpreter::pod_templates(&proven.object)
        && !clusters.any(has_run)
}

/// Forgets the last proven revision once pods have run the stable one.
pub(super) fn update(draft: &mut Draft, selector: &Selector<'_>) {
    let is_stored = selector
        .stored
        .is_some_and(|stored| stored.stable_revision == draft.status.revision);
    if draft.proven.is_some()
        && is_stored
        && !lacks_proof(draft, selector, draft.status.clusters.iter())
    {
        draft.proven = None;
    }
}
