//! Revises a deletion that a member has refused. The move that ordered it may no longer be safe when the member allows it.

use evenkeel_render::work;
use evenkeel_shared::{
    moves::SERVING_ELSEWHERE_ANNOTATION, policy::PurgeMode, well_known::EXECUTION_FINALIZER,
};

use super::{
    Step,
    exit::Exits,
    floor::{Floor, last_reported},
};
use crate::{
    memory::TrackedWork,
    objects::binding,
    observe::{
        policy::{is_force_drained, purge_mode},
        state::ObservedState,
        tasks::is_direct,
    },
};

/// Returns the seconds until the reports of all clusters count again.
pub(super) fn reports_count_in(observed: ObservedState<'_>) -> Option<i64> {
    observed
        .works
        .keys()
        .filter_map(|name| observed.recently_ready.remaining_seconds(name))
        .max()
}

/// 1. If the cluster is chosen again, an equal Work takes the object over. That waits for a purge, because the object may be gone by then,
///    and the Work would start new pods.
/// 2. Otherwise the agent is told how many replicas serve elsewhere, if those are below the floor. That number is not revised while some
///    report may be out of date.
pub(super) fn step(
    exits: &Exits<'_, '_>,
    cluster: &str,
    work: &TrackedWork,
    awaits_purge: bool,
) -> Step {
    let Floor {
        spec,
        observed,
        memory,
        ..
    } = &exits.floor;
    let view = exits.floor.observed.cluster(cluster);
    let view = view.filter(|view| !view.terminating);
    // Another finalizer would keep the next Work from being created.
    let is_replaceable = work
        .metadata
        .finalizers
        .as_ref()
        .is_some_and(|all| *all == [EXECUTION_FINALIZER]);
    if binding::desired_clusters(spec).contains(cluster)
        && !awaits_purge
        && view.is_some()
        && is_replaceable
    {
        return Step::Revive;
    }
    let is_ordered = view.is_none_or(is_force_drained)
        || purge_mode(spec) == PurgeMode::Directly
        || spec.graceful_eviction_tasks.iter().any(is_direct)
        || memory.preempted.contains_key(cluster);
    if !is_ordered
        && work::annotation(work, SERVING_ELSEWHERE_ANNOTATION).is_some()
        && reports_count_in(*observed).is_some()
    {
        return Step::Hold;
    }
    let serving = last_reported(*observed, None);
    let is_complete = binding::total(&spec.clusters) >= spec.replicas.into()
        && !spec.clusters.is_empty()
        && spec
            .clusters
            .iter()
            .all(|target| observed.serves_fully(&target.name));
    let floor = spec
        .replicas
        .max((spec.resource.kind == "DaemonSet").into());
    let is_below_floor = !is_ordered && !is_complete && serving < floor.into();
    let limit = is_below_floor.then_some(serving);
    exits
        .permit(cluster)
        .map_or(Step::Hold, |permit| Step::Limit(limit, permit))
}
