//! A member starts no pod of a paused Deployment's new template, not even in a new copy. A Work therefore leaves `paused` out in three cases:
//!
//! 1. The cluster has no pods yet, and another runs exactly this template. So the pause holds no change back.
//! 2. The cluster has no pods yet, another has some, and the cluster gets the stable revision.
//! 3. The template has been rolled back. The member would keep the pods that have failed.

use evenkeel_interpreter::builtin;
use evenkeel_render::work::template_generation;
use evenkeel_shared::policy::PurgeMode;
use serde_json::Value;

use super::selection::{Selection, Selector};
use crate::memory::{TrackedBinding, TrackedWork};

pub(crate) fn is_paused(object: &Value) -> bool {
    object["spec"]["paused"] == true && builtin::kind(object) == Some("Deployment")
}

/// Returns the reported status of each copy that has pods.
fn with_pods(binding: &TrackedBinding) -> impl Iterator<Item = (&str, &Value)> {
    let items = binding
        .status
        .iter()
        .flat_map(|status| &status.aggregated_status);
    items
        .filter_map(|item| Some((item.cluster_name.as_str(), item.status.as_ref()?)))
        .filter(|(_, status)| status["replicas"].as_i64() > Some(0))
}

/// Leaves out the copies that are purged first, because their reports go with them.
fn staying(binding: &TrackedBinding) -> impl Iterator<Item = (&str, &Value)> {
    with_pods(binding).filter(|(cluster, _)| {
        binding.spec.graceful_eviction_tasks.iter().all(|task| {
            task.from_cluster != *cluster || task.purge_mode != Some(PurgeMode::Directly)
        })
    })
}

fn lacks_pods(binding: &TrackedBinding, cluster: &str) -> bool {
    with_pods(binding).all(|(name, _)| name != cluster)
}

fn same_pods_since(work: &TrackedWork) -> Option<i64> {
    work.memory
        .same_pods_since
        .or_else(|| template_generation(work))
}

/// Records in the `next` Work of a paused Deployment since when its pod template has not changed. A cluster that has died cannot report
/// a later generation.
pub(super) fn mark_unchanged_pods(next: &mut TrackedWork, current: &TrackedWork) {
    let manifest = &next.spec.workload.manifests[0];
    let before = current.spec.workload.manifests.first();
    let is_unchanged = is_paused(manifest)
        && before.is_some_and(|before| before["spec"]["template"] == manifest["spec"]["template"]);
    let since = same_pods_since(current)
        .filter(|since| is_unchanged && Some(*since) < template_generation(next));
    next.memory.same_pods_since = since;
}

/// Returns whether all pods of some copy have the template.
fn is_rolled_out(selector: &Selector<'_>) -> bool {
    let binding = selector.binding;
    let generation = selector.info.generation;
    staying(binding).any(|(cluster, status)| {
        let since = selector
            .snapshot
            .works
            .get(cluster)
            .filter(|work| template_generation(work) == Some(generation))
            .and_then(same_pods_since);
        status["updatedReplicas"] == status["replicas"]
            && status["observedGeneration"] == status["generation"]
            && status["resourceTemplateGeneration"]
                .as_i64()
                .is_some_and(|reported| {
                    (since.unwrap_or(generation)..=generation).contains(&reported)
                })
    })
}

/// Returns whether the template is paused, and if so, whether one of the three cases applies.
fn is_resumed(selector: &Selector<'_>, selection: Selection<'_>, cluster: &str) -> Option<bool> {
    let is_new = lacks_pods(selector.binding, cluster);
    let Selection::Earlier(content) = selection else {
        return is_paused(selector.template).then(|| is_new && is_rolled_out(selector));
    };
    is_paused(selector.template).then(|| {
        let stable = selector.own().stable_content(&selector.info.uid);
        let has_run = stable.is_some_and(|stable| stable.digest == content.digest)
            && staying(selector.binding).next().is_some();
        (is_new && has_run) || selector.is_rolled_back()
    })
}

/// Returns whether a pause keeps a cluster from starting its first pod.
pub(crate) fn blocks(selector: &Selector<'_>, selection: Selection<'_>, cluster: &str) -> bool {
    lacks_pods(selector.binding, cluster) && is_resumed(selector, selection, cluster) == Some(false)
}

/// Takes `paused` out of a cluster's Work, if one of the three cases applies. An override that pauses one cluster stays in force.
pub(super) fn resume(
    work: &mut TrackedWork,
    selector: &Selector<'_>,
    selection: Selection<'_>,
    cluster: &str,
) {
    if is_resumed(selector, selection, cluster) == Some(true)
        && let Some(spec) = work.spec.workload.manifests[0]["spec"].as_object_mut()
    {
        spec.remove("paused");
    }
}
