//! A member starts no pod of a paused Deployment's new template, not even in a new copy. A Work therefore leaves `paused` out in two cases:
//!
//! 1. The cluster has no pods yet, and another runs exactly this template. So the pause holds no change back.
//! 2. The template is not paused, and has been rolled back to a revision that is. The member would keep the pods that have failed.

use evenkeel_interpreter::builtin;
use evenkeel_shared::{binding::ResourceBinding, policy::PurgeMode, work::Work};
use serde_json::Value;

use crate::rollout::selection::{Selection, Selector};

pub(crate) fn is_paused(object: &Value) -> bool {
    object["spec"]["paused"] == true && builtin::kind(object) == Some("Deployment")
}

/// Returns the reported status of each copy that has pods.
fn with_pods(binding: &ResourceBinding) -> impl Iterator<Item = (&str, &Value)> {
    let items = (binding.status.iter()).flat_map(|status| &status.aggregated_status);
    items
        .filter_map(|item| Some((item.cluster_name.as_str(), item.status.as_ref()?)))
        .filter(|(_, status)| status["replicas"].as_i64() > Some(0))
}

fn lacks_pods(binding: &ResourceBinding, cluster: &str) -> bool {
    with_pods(binding).all(|(name, _)| name != cluster)
}

/// Returns whether all pods of some copy have the template. One that is purged first does not count, because its report goes with it.
fn is_rolled_out(template: &Value, binding: &ResourceBinding) -> bool {
    with_pods(binding).any(|(cluster, status)| {
        status["updatedReplicas"] == status["replicas"]
            && status["observedGeneration"] == status["generation"]
            && status["resourceTemplateGeneration"] == template["metadata"]["generation"]
            && (binding.spec.graceful_eviction_tasks.iter()).all(|task| {
                task.from_cluster != cluster || task.purge_mode != Some(PurgeMode::Directly)
            })
    })
}

/// Returns whether the pause of a template keeps a cluster from starting its first pod.
pub(super) fn blocks(template: &Value, binding: &ResourceBinding, cluster: &str) -> bool {
    is_paused(template) && lacks_pods(binding, cluster) && !is_rolled_out(template, binding)
}

/// Takes `paused` out of a cluster's Work, if one of the two cases applies.
pub(super) fn resume(
    work: &mut Work,
    (selector, selection): (&Selector<'_>, Selection<'_>),
    binding: &ResourceBinding,
    cluster: &str,
) {
    let (template, manifest) = (selector.template, &mut work.spec.workload.manifests[0]);
    if !is_paused(manifest) {
        return;
    }
    let applies = if is_paused(template) {
        lacks_pods(binding, cluster) && is_rolled_out(template, binding)
    } else {
        // An override that pauses one cluster stays in force.
        selector.is_rolled_back()
            && matches!(selection, Selection::Earlier(stable) if is_paused(&stable.object))
    };
    if let Some(spec) = manifest["spec"].as_object_mut().filter(|_| applies) {
        spec.remove("paused");
    }
}
