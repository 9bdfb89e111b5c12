//! The replicas that each cluster runs while a workload moves.

use std::borrow::Cow;

use evenkeel_render::{overrides, work};
use evenkeel_shared::binding::{GracefulEvictionTask, TargetCluster};

use super::{Pace, Step};
use crate::{
    memory::{TrackedBinding, TrackedWork, moves::MoveMemory},
    objects::binding::{self, has, target},
    observe::{Facts, policy::is_closed, tasks::inherited_surplus},
};

/// Returns the binding with the replicas that its clusters are due: their shares, and what they inherit from an autoscaled copy. The part
/// of a Job keeps its parallelism until the template is edited, because its completions are divided only once.
pub(super) fn due<'a>(
    Facts { observed, info, .. }: Facts<'_>,
    binding: &'a TrackedBinding,
    memory: &MoveMemory,
) -> Cow<'a, TrackedBinding> {
    let added = inherited_surplus(&binding.spec, memory, observed);
    let mut sized = Cow::Borrowed(binding);
    if added.is_empty() && !info.is_job {
        return sized;
    }
    for TargetCluster { name, replicas, .. } in &mut sized.to_mut().spec.clusters {
        let is_running = |work: &&TrackedWork| {
            info.is_job
                && work::template_generation(work) == Some(info.generation)
                && !overrides::has_overrides(work)
        };
        let part = observed
            .work(name)
            .filter(is_running)
            .and_then(|work| work::replicas(work))
            .and_then(|count| i32::try_from(count).ok());
        let share = replicas.saturating_add(added.get(name.as_str()).copied().unwrap_or(0));
        *replicas = part
            .filter(|count| {
                *count > 0 && binding::total(&binding.spec.clusters) <= binding.spec.replicas.into()
            })
            .map_or(share, |count| count.max(share));
    }
    sized
}

/// Applies the handover and a purge to the sizes, and adds those of the leaving copies that get the user's edits.
pub(super) fn adjust(
    Facts { observed, info, .. }: Facts<'_>,
    sized: &mut Cow<'_, TrackedBinding>,
    pace: &Pace<'_>,
) {
    if pace.handover.clusters.is_empty() && sized.spec.graceful_eviction_tasks.is_empty() {
        return;
    }
    let spec = &mut sized.to_mut().spec;
    let current = |name: &str| {
        observed
            .desired_replicas(name)
            .and_then(|count| i32::try_from(count).ok())
    };
    // A cluster that may not grow yet still gets the user's edits, at the size that it has.
    let keeps_size = pace.awaits_purge && !spec.runs_to_completion;
    for TargetCluster { name, replicas, .. } in &mut spec.clusters {
        let kept = pace
            .handover
            .clusters
            .get(name)
            .map_or(0, |(kept, _)| *kept);
        *replicas = (*replicas).max(kept);
        if keeps_size && let Some(size) = current(name) {
            *replicas = (*replicas).min(size);
        }
    }
    let is_counted = spec.replicas > 0 || spec.replica_requirements.is_some();
    let leaving = |task: &GracefulEvictionTask| {
        let from = task.from_cluster.as_str();
        let runs = is_counted
            && !has(&spec.clusters, from)
            && matches!(pace.steps.get(from), Some(Step::Run));
        let may_grow = !spec.placement.as_ref().is_some_and(binding::divides)
            && !binding::is_divided(spec)
            && task.replicas.is_some()
            && observed
                .cluster(from)
                .is_some_and(|view| !is_closed(spec, view));
        let replicas = if may_grow {
            spec.replicas
        } else {
            // A quota may hold the binding below its template, which is no order to shrink.
            current(from)?.min(spec.replicas.max(info.replicas.unwrap_or(0)))
        };
        runs.then(|| target(from, replicas))
    };
    let leaving: Vec<_> = spec
        .graceful_eviction_tasks
        .iter()
        .filter_map(leaving)
        .collect();
    spec.clusters.extend(leaving);
}
