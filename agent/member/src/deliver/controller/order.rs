//! Deletes an object without pods after the workloads of its namespace.
//!
//! The control plane keeps that order itself while a cluster is Ready. An agent that returns finds all those Works deleted together, and
//! the member may refuse to delete a workload.

use evenkeel_shared::{
    delivery::{DELETION_BLOCKED, IN_SYNC},
    moves::{DELETION_ANNOTATION, Deletion},
    work::Work,
};

use super::entries::ControllerState;
use crate::deliver::{
    object::{manifest::ObjectKey, workload::runs_pods},
    reconcile::reconciler::AwaitedWorkload,
};

/// Returns a workload that the deletion of a Work waits for. A cluster-scoped object waits for those of all namespaces.
pub(crate) fn awaited_workload(state: &ControllerState, work: &Work) -> Option<AwaitedWorkload> {
    let how = work
        .metadata
        .annotations
        .as_ref()?
        .get(DELETION_ANNOTATION)?;
    if work.metadata.deletion_timestamp.is_none() || how != Deletion::AfterWorkloads.as_str() {
        return None;
    }
    let namespace = &state.entries.get(work.name())?.work.namespace;
    let (name, _) = state
        .entries
        .iter()
        .filter(|(_, entry)| {
            entry.work.is_terminating
                && entry.work.runs_pods
                && (namespace.is_empty() || entry.work.namespace == *namespace)
        })
        .min_by_key(|(name, entry)| (!entry.is_failing, *name))?;
    let workload = state.store.work(name)?;
    let mut manifests = workload.spec.workload.manifests.iter();
    Some(AwaitedWorkload {
        key: ObjectKey::of(manifests.find(|manifest| runs_pods(manifest))?).ok()?,
        is_blocked: workload
            .current_condition(IN_SYNC)
            .is_some_and(|condition| condition.reason == DELETION_BLOCKED),
    })
}
