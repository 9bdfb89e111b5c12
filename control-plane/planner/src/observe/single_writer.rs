//! With `purgeMode: Directly`, no replica starts while another instance may run. This file says when that is so.
//!
//! The evidence that the old pods have ended is that their Work is gone. Such a Work asks for a foreground deletion, and its agent keeps it
//! until the member has no pod of it left. An unreachable cluster gives no evidence, and has to be fenced.

use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBindingSpec},
    moves::Fencing,
    policy::PurgeMode,
};

use super::{
    confirmation::{is_in_service, unwanted_leftover},
    policy::{is_out_of_service, purge_mode},
    state::ObservedState,
    tasks::{fenced_seconds, is_direct},
};
use crate::{
    input::{Snapshot, failover::FailoverRules, find_cluster},
    memory::TrackedBinding,
    objects::binding::{self, FENCING_ANNOTATION, has},
    wait::{Purge, Wait},
};

/// Returns what the purge of a task's copy waits for. `is_fenced` says that the policy names no timeout.
pub(crate) fn awaited_purge(
    spec: &ResourceBindingSpec,
    task: &GracefulEvictionTask,
    observed: ObservedState<'_>,
    rules: FailoverRules,
    is_fenced: bool,
) -> Option<Purge> {
    let from = task.from_cluster.as_str();
    if !is_direct(task) || !observed.works.contains_key(from) {
        return None;
    }
    // A deleted cluster that is not Ready is abandoned, which is a wait of its own.
    let cluster = observed
        .cluster(from)
        .filter(|view| view.ready || !view.terminating)?;
    if cluster.ready {
        let is_required = spec
            .required_by
            .iter()
            .any(|dependent| has(&dependent.clusters, from));
        return Some(if is_required {
            Purge::Dependents
        } else {
            Purge::OldPods
        });
    }
    // With `fencing: Timeout`, the eviction timeout stands for the administrator's word.
    let is_given_up =
        is_out_of_service(cluster) || (!is_fenced && fenced_seconds(task, observed, rules) <= 0);
    if is_given_up {
        return None;
    }
    Some(Purge::Fence {
        has_timeout: !is_fenced,
    })
}

/// Returns whether only evidence or a person ends the wait for an old copy. A silent cluster may still run it after any time.
pub(crate) fn is_fenced(binding: &TrackedBinding) -> bool {
    binding::annotation(binding, FENCING_ANNOTATION) != Some(Fencing::Timeout.as_str())
}

/// Returns whether no replica may start, because an old copy has to end first or was abandoned.
pub(crate) fn awaits_purge(
    binding: &TrackedBinding,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> bool {
    super::abandoned::first(binding).is_some()
        || binding.spec.graceful_eviction_tasks.iter().any(|task| {
            awaited_purge(&binding.spec, task, observed, rules, is_fenced(binding)).is_some()
        })
}

/// Returns whether a move without a timeout leaves a cluster that is not Ready. Unlike [`awaits_purge`], it reads no Works.
pub fn awaits_fence(snapshot: &Snapshot<'_>, binding: &TrackedBinding) -> bool {
    let is_unfenced = |name: &str| {
        find_cluster(snapshot.fleet, name)
            .is_some_and(|view| !view.ready && !is_out_of_service(view))
    };
    is_fenced(binding)
        && binding
            .spec
            .graceful_eviction_tasks
            .iter()
            .any(|task| is_direct(task) && is_unfenced(&task.from_cluster))
}

/// Finds a cluster in which a single writer may run without a Work. Starting it elsewhere would make two.
pub(crate) fn rival_writer(snapshot: &Snapshot<'_>, spec: &ResourceBindingSpec) -> Option<Wait> {
    if purge_mode(spec) != PurgeMode::Directly || !binding::runs_pods(spec) {
        return None;
    }
    if let Some(cluster) = unwanted_leftover(snapshot, spec) {
        return Some(Wait::Leftover(cluster.clone()));
    }
    for home in snapshot.homes.iter().filter(|home| home.has_orphan) {
        // The orphans of a deleted Cluster are abandoned.
        let is_managed =
            find_cluster(snapshot.fleet, &home.cluster).is_some_and(|view| !view.terminating);
        let is_adopted = binding::desired_clusters(spec).contains(home.cluster.as_str());
        if is_managed && !is_adopted && is_in_service(snapshot, &home.cluster) {
            return Some(Wait::Orphan(home.cluster.clone()));
        }
    }
    None
}
