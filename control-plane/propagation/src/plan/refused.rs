//! Revises a deletion that a member has refused. The move that ordered it may no longer be safe when the member allows it.

use evenkeel_shared::{
    binding::ResourceBinding,
    delivery::{DELETION_BLOCKED, IN_SYNC},
    moves::SERVING_ELSEWHERE_ANNOTATION,
    policy::PurgeMode,
    well_known::{EXECUTION_FINALIZER, TEMPLATE_UID_ANNOTATION},
    work::Work,
};

use super::{Action, PlannedAction, preemption::is_preempted_in, step};
use crate::failover::{
    observed::ObservedState,
    taint_eviction::{is_force_drained, purge_mode},
};

/// Returns whether a Work of the binding's template is terminating, and its agent reports that the object cannot be deleted.
/// A Job does not count, because it can neither serve nor take another share.
pub(super) fn is_refused(binding: &ResourceBinding, work: &Work) -> bool {
    let resource = &binding.spec.resource;
    work.metadata.deletion_timestamp.is_some()
        && resource.kind != "Job"
        && (work.current_condition(IN_SYNC)).is_some_and(|one| one.reason == DELETION_BLOCKED)
        && work.spec.workload.manifests.first().is_some_and(|one| {
            one["metadata"]["annotations"][TEMPLATE_UID_ANNOTATION] == resource.uid.as_str()
        })
}

/// Returns the replicas that serve in other clusters, if they are too few for the copy in `cluster` to go whatever it serves.
pub(super) fn too_few_elsewhere(
    binding: &ResourceBinding,
    observed: ObservedState<'_>,
    cluster: &str,
) -> Option<i64> {
    let (spec, view) = (&binding.spec, observed.cluster(cluster)?);
    let is_ordered = view.terminating
        || is_force_drained(view)
        || purge_mode(spec) == PurgeMode::Directly
        || is_preempted_in(binding, cluster);
    let serving: i64 = (observed.works.keys())
        .filter(|name| observed.cluster(name).is_some_and(|view| view.ready))
        .filter_map(|name| Some(observed.copy(name)?.serving))
        .sum();
    let due = spec
        .replicas
        .max((spec.resource.kind == "DaemonSet").into());
    (!is_ordered && serving < due.into()).then_some(serving)
}

/// Returns the step that tells the agent how many replicas the copy of a terminating Work may serve and still be deleted.
pub(super) fn limit_deletion(
    cluster: &str,
    existing: &Work,
    limit: Option<i64>,
) -> Option<PlannedAction> {
    let key = SERVING_ELSEWHERE_ANNOTATION;
    let limit = limit.map(|count| count.to_string());
    if (existing.metadata.annotations.as_ref()).and_then(|all| all.get(key)) == limit.as_ref() {
        return None;
    }
    Some(update(
        cluster,
        existing,
        "its replacements changed",
        |work| {
            let annotations = work.metadata.annotations.get_or_insert_default();
            annotations.remove(key);
            annotations.extend(limit.map(|limit| (key.to_owned(), limit)));
        },
    ))
}

/// Returns the step that lets a terminating Work go without its object, which the next Work of that name then owns.
pub(super) fn cancel_deletion(cluster: &str, existing: &Work) -> Option<PlannedAction> {
    let finalizers = existing.metadata.finalizers.as_ref()?;
    // Another finalizer would keep the next Work from being created.
    (*finalizers == [EXECUTION_FINALIZER]).then(|| {
        update(cluster, existing, "the cluster is chosen again", |work| {
            work.metadata.finalizers = None;
        })
    })
}

fn update(
    cluster: &str,
    existing: &Work,
    reason: &'static str,
    edit: impl FnOnce(&mut Work),
) -> PlannedAction {
    let mut work = Work {
        status: None,
        ..existing.clone()
    };
    edit(&mut work);
    let cluster = cluster.to_owned();
    step(Action::UpdateWork { cluster, work }, reason)
}
