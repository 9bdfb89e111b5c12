//! The clusters of a stage that a workload may reach, although it is not there now. Scaling or failover can take it there at any time.

use evenkeel_placement::fleet::ClusterView;
use evenkeel_stages::strategy::{Stage, Strategy};

use crate::{
    objects::binding::{self, is_placed_in},
    revise::selection::Selector,
};

/// Returns the clusters of a stage that the placement and the restrictions allow, and that follow the template's own rollout.
pub(super) fn allowed<'a>(
    selector: &'a Selector<'a>,
    strategy: &'a Strategy,
    stage: &'a Stage,
) -> impl Iterator<Item = &'a ClusterView> {
    let spec = &selector.binding.spec;
    selector
        .snapshot
        .fleet
        .iter()
        .map(AsRef::as_ref)
        .filter(move |cluster: &&ClusterView| {
            !cluster.terminating
                && strategy.stage_of(cluster).name == stage.name
                && spec
                    .placement
                    .as_ref()
                    .is_some_and(|placement| is_placed_in(placement, cluster))
                && selector
                    .snapshot
                    .restrictions
                    .forbidding(cluster, spec)
                    .is_none()
                && !selector.follows_dependents(cluster)
        })
}

/// Returns whether a workload may run in a stage, but has no replica there that could prove a revision.
pub(super) fn is_empty(selector: &Selector<'_>, strategy: &Strategy, stage: &Stage) -> bool {
    let spec = &selector.binding.spec;
    let is_stopped = selector.info.replicas == Some(0);
    let has_workload = |cluster: &ClusterView| {
        !is_stopped
            && spec
                .clusters
                .iter()
                .any(|target| target.name == cluster.name)
    };
    let mut allowed = allowed(selector, strategy, stage).peekable();
    (is_stopped || binding::runs_pods(spec))
        && allowed.peek().is_some()
        && !allowed.any(has_workload)
}
