//! Revises a deletion that a member has refused. The move that ordered it may no longer be safe when the member allows it.

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::ResourceBinding,
    condition,
    delivery::{BEING_DELETED, DELETION_BLOCKED, IN_SYNC},
    moves::SERVING_ELSEWHERE_ANNOTATION,
    policy::PurgeMode,
    well_known::{DEGRADED, EXECUTION_FINALIZER, TEMPLATE_UID_ANNOTATION},
    work::Work,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{
    Action, PlannedAction, Snapshot, preemption::is_preempted_in, removal::awaits_workloads, step,
    stuck::reported_status,
};
use crate::{
    binding::total,
    failover::{
        GateState,
        copy::{CopyView, SUCCESSOR_ANNOTATION},
        observed::ObservedState,
        taint_eviction::{is_force_drained, purge_mode},
    },
    work::desired_clusters,
};

/// Returns whether a Work of the binding's template is terminating, and its agent reports that the object cannot be deleted or is to
/// delete it after the workloads. A Job does not count, because it can neither serve nor take another share.
pub(super) fn is_refused(binding: &ResourceBinding, work: &Work) -> bool {
    let resource = &binding.spec.resource;
    work.metadata.deletion_timestamp.is_some()
        && resource.kind != "Job"
        && (awaits_workloads(work)
            || (work.current_condition(IN_SYNC)).is_some_and(|one| one.reason == DELETION_BLOCKED))
        && work.spec.workload.manifests.first().is_some_and(|one| {
            one["metadata"]["annotations"][TEMPLATE_UID_ANNOTATION] == resource.uid.as_str()
        })
}

/// Returns the pods that have a node, in each cluster that refuses to delete its copy. The workload may use their capacity again.
pub(super) fn kept_pods(snapshot: &Snapshot<'_>) -> BTreeMap<String, i64> {
    let kept = |(cluster, work): (&String, &Work)| {
        let binding = (snapshot.binding.as_ref()).filter(|binding| is_refused(binding, work))?;
        // After a start, the preemptor may not have been reconciled yet.
        let may_be_awaited = snapshot.failover.gate == GateState::WarmingUp
            || (snapshot.others.taken.get(cluster.as_str())).is_some_and(|one| one.pods() > 0);
        let is_ending = work
            .current_condition(IN_SYNC)?
            .message
            .contains(BEING_DELETED);
        if is_ending || (may_be_awaited && is_preempted_in(binding, cluster)) {
            return None;
        }
        let (status, copy) = (work.status.as_ref()?, CopyView::of(work, false));
        // The agent's last report is about the generation before the deletion.
        let has_pending_pods = condition::find(&status.conditions, DEGRADED)
            .is_some_and(|one| one.status == "True" && one.reason == "Unschedulable");
        let pods = if has_pending_pods {
            status.cells.iter().map(|cell| i64::from(cell.pods)).sum()
        } else {
            let uncounted = if copy.has_count { 0 } else { copy.assigned };
            (reported_status(work)?["replicas"].as_i64()).unwrap_or(uncounted)
        };
        Some((cluster.clone(), pods.max(copy.serving))).filter(|(_, pods)| *pods > 0)
    };
    snapshot.works.iter().filter_map(kept).collect()
}

/// Returns the seconds until the reports of all clusters count again.
pub(super) fn reports_count_in(observed: ObservedState<'_>) -> Option<i64> {
    (observed.works.keys())
        .filter_map(|name| observed.recently_ready.remaining_seconds(name))
        .max()
}

/// Returns the next step for a Work that [`is_refused`].
///
/// 1. If its cluster is chosen again, an equal Work replaces it and owns its object. Later plans change that like any other. That
///    waits for a purge, because the object may be gone by then, and the Work would start new pods.
/// 2. Otherwise the agent is told how many replicas serve elsewhere, if those are too few. That number is not revised while some
///    report may be out of date.
pub(super) fn revise(
    binding: &ResourceBinding,
    observed: ObservedState<'_>,
    cluster: &str,
    existing: &Work,
    awaits_purge: bool,
) -> Option<PlannedAction> {
    let metadata = &existing.metadata;
    // Another finalizer would keep the next Work from being created.
    if desired_clusters(&binding.spec).contains(cluster)
        && !awaits_purge
        && (observed.cluster(cluster)).is_some_and(|view| !view.terminating)
        && (metadata.finalizers.as_ref()).is_some_and(|all| *all == [EXECUTION_FINALIZER])
    {
        let mut work = Work {
            metadata: ObjectMeta {
                name: metadata.name.clone(),
                namespace: metadata.namespace.clone(),
                labels: metadata.labels.clone(),
                annotations: metadata.annotations.clone(),
                finalizers: metadata.finalizers.clone(),
                ..ObjectMeta::default()
            },
            status: None,
            ..existing.clone()
        };
        set_limit(&mut work, None);
        (work.metadata.annotations.get_or_insert_default())
            .insert(SUCCESSOR_ANNOTATION.into(), "true".into());
        let cluster = cluster.to_owned();
        let reason = "the cluster is chosen again";
        return Some(step(Action::CreateWork { cluster, work }, reason));
    }
    if is_ordered(binding, observed, cluster) {
        return limit_deletion(cluster, existing, None);
    }
    if limit(existing).is_some() && reports_count_in(observed).is_some() {
        return None;
    }
    limit_deletion(cluster, existing, too_few_elsewhere(binding, observed))
}

/// Returns whether the copy in a cluster has to go whatever it serves.
fn is_ordered(binding: &ResourceBinding, observed: ObservedState<'_>, cluster: &str) -> bool {
    let mut tasks = binding.spec.graceful_eviction_tasks.iter();
    (observed.cluster(cluster)).is_none_or(|view| view.terminating || is_force_drained(view))
        || purge_mode(&binding.spec) == PurgeMode::Directly
        || tasks.any(|task| task.purge_mode == Some(PurgeMode::Directly))
        || is_preempted_in(binding, cluster)
}

/// Returns the replicas that serve in Ready clusters, if they are fewer than the template has and than the placement asks for.
fn too_few_elsewhere(binding: &ResourceBinding, observed: ObservedState<'_>) -> Option<i64> {
    let spec = &binding.spec;
    let serving: i64 = (observed.works.keys())
        .filter(|name| observed.cluster(name).is_some_and(|view| view.ready))
        .filter_map(|name| Some(observed.copy(name)?.serving))
        .sum();
    let due = (spec.replicas).max((spec.resource.kind == "DaemonSet").into());
    let is_complete = total(&spec.clusters) >= spec.replicas.into()
        && !spec.clusters.is_empty()
        && (spec.clusters.iter()).all(|target| observed.serves_fully(&target.name));
    (!is_complete && serving < due.into()).then_some(serving)
}

fn limit(work: &Work) -> Option<i64> {
    let annotations = work.metadata.annotations.as_ref()?;
    annotations.get(SERVING_ELSEWHERE_ANNOTATION)?.parse().ok()
}

fn set_limit(work: &mut Work, limit: Option<i64>) {
    let annotations = work.metadata.annotations.get_or_insert_default();
    match limit {
        Some(limit) => annotations.insert(SERVING_ELSEWHERE_ANNOTATION.into(), limit.to_string()),
        None => annotations.remove(SERVING_ELSEWHERE_ANNOTATION),
    };
}

/// Returns the step that tells the agent how many replicas the copy of a terminating Work may serve and still be deleted.
pub(super) fn limit_deletion(
    cluster: &str,
    existing: &Work,
    next: Option<i64>,
) -> Option<PlannedAction> {
    (limit(existing) != next).then(|| {
        let mut work = Work {
            status: None,
            ..existing.clone()
        };
        set_limit(&mut work, next);
        let cluster = cluster.to_owned();
        step(
            Action::UpdateWork { cluster, work },
            "its replacements changed",
        )
    })
}
