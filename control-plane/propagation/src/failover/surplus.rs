//! Starts a replacement at the size that was serving, if an autoscaler in the old cluster had raised it above the manifest's.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    binding::ResourceBinding,
    moves::{RAISE_ANNOTATION, raise_to},
    work::Work,
};

use super::observed::ObservedState;
use crate::{binding, plan::find_cluster, work};

/// On a binding: the replicas that an autoscaler has added in each cluster that the workload leaves, as JSON. They outlive the old
/// copy, which `purgeMode: Directly` deletes first.
const ANNOTATION: &str = "failover.evenkeel.io/autoscaled-surplus";

pub(crate) fn read(binding: &ResourceBinding) -> BTreeMap<String, i32> {
    binding::read_json(binding, ANNOTATION)
}

/// Records the surplus of each eviction task's copy, and forgets that of the tasks that have ended.
pub(crate) fn record(binding: &mut ResourceBinding, observed: ObservedState<'_>) {
    let known = read(binding);
    let tasks = (binding.spec.graceful_eviction_tasks.iter())
        .filter(|task| task.suppress_deletion != Some(true));
    let current = tasks.filter_map(|task| {
        let copy =
            (observed.copy(&task.from_cluster)).and_then(|copy| Some((copy.own_count?, copy)));
        // Scaling to zero ends a surplus, unless the member has applied that and runs pods all the same.
        let is_stopped =
            binding.spec.replicas == 0 && copy.as_ref().is_none_or(|(_, copy)| copy.assigned > 0);
        let surplus = match copy {
            // A pod that restarts must not shrink the replacement for as long as the autoscaler still wants it.
            Some((count, copy)) => {
                let before = i64::from(known.get(&task.from_cluster).copied().unwrap_or(0));
                let surplus = copy
                    .autoscaled_surplus()
                    .max(before.min(count - copy.assigned));
                surplus.try_into().ok()?
            }
            None => *known.get(&task.from_cluster)?,
        };
        (surplus > 0 && !is_stopped).then(|| (task.from_cluster.clone(), surplus))
    });
    let current: BTreeMap<String, i32> = current.collect();
    binding::write_json(binding, ANNOTATION, &current);
}

/// Returns the replicas that each target cluster runs beyond its share while it replaces a copy.
pub(crate) fn by_target<'a>(
    binding: &'a ResourceBinding,
    fleet: &[Arc<ClusterView>],
) -> BTreeMap<&'a str, i32> {
    let (spec, surplus, mut added) = (&binding.spec, read(binding), BTreeMap::<_, i32>::new());
    for task in &spec.graceful_eviction_tasks {
        let Some(&surplus) = surplus.get(&task.from_cluster) else {
            continue;
        };
        let ready = (spec.clusters.iter().map(|target| &target.name))
            .filter(|name| find_cluster(fleet, name).is_some_and(|view| view.ready));
        let (old, new): (Vec<_>, Vec<_>) =
            ready.partition(|name| task.clusters_before_failover.contains(name));
        let is_divided = binding::is_divided(spec);
        let targets = if is_divided && new.is_empty() {
            old
        } else {
            new
        };
        let count = i32::try_from(targets.len()).unwrap_or(i32::MAX);
        for (index, name) in (0..).zip(targets) {
            let share = added.entry(name.as_str()).or_default();
            *share = if is_divided {
                share.saturating_add(surplus / count + i32::from(index < surplus % count))
            } else {
                surplus.max(*share)
            };
        }
    }
    added
}

/// Marks a cluster's next Work if it has gained replicas in a running move. An autoscaler there would ignore the manifest's count.
pub(crate) fn mark_gain(
    next: &mut Work,
    binding: &ResourceBinding,
    cluster: &str,
    observed: ObservedState<'_>,
) {
    let raised = || {
        let (marked, copy) = (raise_to(observed.work(cluster)?), observed.copy(cluster)?);
        let gain = work::replicas(next)? - work::replicas(observed.work(cluster)?)?;
        match gain {
            0 => marked,
            1.. => Some(copy.wanted.saturating_add(gain)),
            _ => marked.map(|count| count.saturating_add(gain)),
        }
    };
    let is_moving = binding::is_divided(&binding.spec)
        && (binding.spec.graceful_eviction_tasks.iter())
            .any(|task| task.suppress_deletion != Some(true));
    let raised = is_moving.then(raised).flatten();
    let annotations = next.metadata.annotations.get_or_insert_default();
    match raised {
        Some(count) => annotations.insert(RAISE_ANNOTATION.to_owned(), count.to_string()),
        None => annotations.remove(RAISE_ANNOTATION),
    };
}
