//! Reads what members say about the pods and the deletion of a Work.

use std::collections::BTreeMap;

use evenkeel_interpreter::builtin;
use evenkeel_shared::{
    binding::ResourceBindingStatus,
    condition,
    delivery::{BEING_DELETED, DELETION_BLOCKED, IN_SYNC},
    moves::{DELETION_ANNOTATION, Deletion},
    rollout::StagedRolloutStatus,
    well_known::{self, DEGRADED, TEMPLATE_UID_ANNOTATION},
    work::Health,
};
use jiff::Timestamp;
use serde_json::Value;

use super::copy::CopyView;
use crate::{
    input::Snapshot,
    memory::{TrackedBinding, TrackedWork},
};

/// Returns the message of a Work's `Degraded` condition, if that says that the member finds no node for a pod.
pub(crate) fn unschedulable(work: &TrackedWork) -> Option<&str> {
    let degraded = work.current_condition(well_known::DEGRADED)?;
    (degraded.status == "True" && degraded.reason == "Unschedulable").then_some(&degraded.message)
}

pub(crate) fn refused_by_quota(work: &TrackedWork) -> Option<&str> {
    let degraded = work.current_condition(well_known::DEGRADED)?;
    (degraded.status == "True"
        && degraded.reason == "FailedCreate"
        && degraded.message.contains(" quota"))
    .then_some(&degraded.message)
}

/// Returns why a pod of a Work is stuck, in the member's words.
pub(crate) fn stuck_cause(work: &TrackedWork) -> Option<&str> {
    unschedulable(work).or_else(|| refused_by_quota(work))
}

/// Returns whether a pod of a Work has a node, and fails there.
pub(crate) fn has_failing_pod(work: &TrackedWork) -> bool {
    work.current_condition(well_known::DEGRADED)
        .is_some_and(|degraded| {
            degraded.status == "True"
                && !["Unschedulable", "FailedCreate"].contains(&&*degraded.reason)
        })
}

/// Returns the reported status of a Work's object.
pub fn reported_status(work: &TrackedWork) -> Option<&Value> {
    work.status
        .as_ref()?
        .manifest_statuses
        .first()?
        .status
        .as_ref()
}

pub(crate) fn degraded_cause(work: &TrackedWork) -> Option<&String> {
    Some(&work.current_condition(DEGRADED)?.reason)
}

/// Returns whether the pods of a Work do not run for the cause for which those of the stable revision did not.
pub(crate) fn was_degraded_before(work: &TrackedWork) -> bool {
    degraded_cause(work)
        .is_some_and(|cause| work.memory.baseline.was_degraded.as_ref() == Some(cause))
}

/// Returns whether a copy is being updated, or has only some pods of a revision that is passing its stages. Pods that did not run
/// before say nothing about a revision.
pub(crate) fn has_unproven_pods(
    work: &TrackedWork,
    copy: &CopyView,
    snapshot: &Snapshot<'_>,
) -> bool {
    let mut rollout = snapshot
        .rollout
        .own
        .stored
        .iter()
        .flat_map(|stored| &stored.status);
    !was_degraded_before(work)
        && (copy.is_updating || (copy.has_old_pods && rollout.any(StagedRolloutStatus::is_running)))
}

/// Returns whether the agent is to delete a Work's object only after the workloads of its namespace.
pub(crate) fn awaits_workloads(work: &TrackedWork) -> bool {
    work.metadata
        .annotations
        .as_ref()
        .and_then(|all| all.get(DELETION_ANNOTATION))
        .is_some_and(|how| how == Deletion::AfterWorkloads.as_str())
}

/// Returns whether a Work of the binding's template is terminating, and its agent reports that the object cannot be deleted or is to
/// delete it after the workloads. A Job does not count, because it can neither serve nor take another share.
pub(crate) fn is_refused(binding: &TrackedBinding, work: &TrackedWork) -> bool {
    let resource = &binding.spec.resource;
    work.metadata.deletion_timestamp.is_some()
        && !binding.spec.runs_to_completion
        && (awaits_workloads(work)
            || work
                .current_condition(IN_SYNC)
                .is_some_and(|condition| condition.reason == DELETION_BLOCKED))
        && work
            .spec
            .workload
            .manifests
            .first()
            .is_some_and(|manifest| {
                manifest["metadata"]["annotations"][TEMPLATE_UID_ANNOTATION]
                    == resource.uid.as_str()
            })
}

/// Returns whether a pod of a Work waits for a node.
pub fn has_pending_pods(work: &TrackedWork) -> bool {
    unschedulable(work).is_some()
}

/// Returns the pods of a Work whose nodes its agent has reported.
pub(crate) fn located_pods(work: &TrackedWork) -> i64 {
    work.status
        .iter()
        .flat_map(|status| &status.cells)
        .map(|cell| i64::from(cell.pods))
        .sum()
}

/// Returns the pods with a node that a copy would bring along if its cluster were chosen again.
pub(crate) fn reusable_pods(work: &TrackedWork) -> Option<i64> {
    let is_ending = work
        .current_condition(IN_SYNC)
        .is_some_and(|condition| condition.message.contains(BEING_DELETED));
    if is_ending {
        return None;
    }
    let status = work.status.as_ref()?;
    let copy = CopyView::of(work, false);
    // The last report of a terminating Work is about the generation before the deletion.
    let has_pending_pods = condition::find(&status.conditions, DEGRADED)
        .is_some_and(|condition| condition.status == "True" && condition.reason == "Unschedulable");
    let pods = if has_pending_pods {
        located_pods(work)
    } else {
        reported_status(work)?["replicas"]
            .as_i64()
            .unwrap_or(if copy.has_count { 0 } else { copy.assigned })
    };
    Some(pods.max(copy.serving)).filter(|pods| *pods > 0)
}

/// Returns whether a Work [has pods of its manifest](has_pods_of_manifest), and is not unhealthy.
pub(crate) fn has_run_manifest(work: &TrackedWork, since: Option<Timestamp>) -> bool {
    has_pods_of_manifest(work, since) && CopyView::of(work, true).health != Health::Unhealthy
}

/// Returns whether a Work has pods of its own pod template. A CronJob needs a run that began after `since`, and has succeeded.
pub(crate) fn has_pods_of_manifest(work: &TrackedWork, since: Option<Timestamp>) -> bool {
    let status = reported_status(work).unwrap_or(&Value::Null);
    let copy = CopyView::of(work, true);
    let time = |field: &str| status[field].as_str()?.parse::<Timestamp>().ok();
    let has_pods = match work.spec.workload.manifests.first().and_then(builtin::kind) {
        Some("Deployment" | "StatefulSet") => status["updatedReplicas"].as_i64() > Some(0),
        Some("DaemonSet") => status["updatedNumberScheduled"].as_i64() > Some(0),
        Some("CronJob") => {
            time("lastScheduleTime") > since
                && time("lastSuccessfulTime") >= time("lastScheduleTime")
        }
        // These replace no pod.
        Some("ReplicaSet" | "ReplicationController") => false,
        _ => copy.wanted > 0,
    };
    has_pods && copy.is_applied
}

/// Returns the last reported number of replicas in each cluster.
pub fn reported_replicas(status: &ResourceBindingStatus) -> Vec<(&str, i64)> {
    status
        .aggregated_status
        .iter()
        .filter_map(|item| {
            let reported = item.status.as_ref()?;
            let replicas = ["replicas", "active"]
                .iter()
                .find_map(|field| reported[field].as_i64())?;
            Some((item.cluster_name.as_str(), replicas))
        })
        .collect()
}

/// Returns the replicas that exist in each cluster, or `None` for an object that reports no count or has completed. `kind` is
/// the template's kind: a Deployment without replicas omits the field, which counts as 0.
pub fn created_replicas<'a>(
    kind: &str,
    status: &'a ResourceBindingStatus,
) -> BTreeMap<&'a str, Option<i64>> {
    let none = (kind == "Deployment").then_some(0);
    let items = status.aggregated_status.iter();
    items
        .filter_map(|item| {
            let reported = item.status.as_ref()?;
            let is_completed = reported.get("completionTime").is_some();
            let counted = reported["replicas"]
                .as_i64()
                .or(reported["active"].as_i64())
                .or(none);
            Some((
                item.cluster_name.as_str(),
                counted.filter(|_| !is_completed),
            ))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_deployment_without_a_replica_count_has_zero() {
        let status =
            json!({"aggregatedStatus": [{"clusterName": "a", "status": {"conditions": []}}]});
        let status: ResourceBindingStatus = serde_json::from_value(status).expect("a status");
        assert_eq!(created_replicas("Deployment", &status)["a"], Some(0));
        assert_eq!(created_replicas("Service", &status)["a"], None);
    }
}
