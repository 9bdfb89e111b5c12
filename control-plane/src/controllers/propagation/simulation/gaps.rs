//! Says which workloads may not fit where a simulation puts them, because the members choose the nodes.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_placement::{
    capacity::gaps::depend_on_nodes, decision::choice::divides_by_capacity, fleet::ClusterView,
};
use evenkeel_propagation::binding::share;
use evenkeel_shared::{
    binding::{ResourceBinding, TargetCluster},
    simulation::SimulatedWorkload,
};

pub(super) fn has_topology_spread(binding: &ResourceBinding) -> bool {
    (binding.spec.placement.iter()).any(|placement| {
        !placement.topology_spread_constraints.is_empty()
            || placement.inherit_topology_spread_constraints
    })
}

/// Returns a sentence for each of the workloads that is predicted to fit and may not, or whose spread may let another part fit, by its index.
pub(super) fn caveats(
    fleet: &[Arc<ClusterView>],
    workloads: &[(&ResourceBinding, &mut SimulatedWorkload)],
) -> BTreeMap<usize, String> {
    let mut by_cluster = BTreeMap::<&str, (Vec<_>, Vec<_>)>::new();
    for (index, (binding, effect)) in workloads.iter().enumerate() {
        for target in &effect.after {
            let gain = target.replicas - share(&effect.before, &target.name);
            if gain > 0 {
                let (indexes, gains) = by_cluster.entry(&target.name).or_default();
                indexes.push(index);
                gains.push((&binding.spec, i64::from(gain)));
            }
        }
    }
    let mut caveats = BTreeMap::new();
    for cluster in fleet {
        let Some((indexes, gains)) = by_cluster.get(cluster.name.as_str()) else {
            continue;
        };
        for (index, is_uncertain) in indexes.iter().zip(depend_on_nodes(cluster, gains)) {
            let (binding, effect) = &workloads[*index];
            // The unplaced replicas of a division by capacity have no cluster, so its shares are predicted to fit.
            let fits = effect.unplaced_replicas == 0
                || binding
                    .spec
                    .placement
                    .as_ref()
                    .is_some_and(divides_by_capacity);
            if is_uncertain && fits {
                caveats.entry(*index).or_insert_with(|| {
                    format!(
                        "Its pods may be stuck in {}, depending on the nodes that the new pods of other workloads get.",
                        cluster.name
                    )
                });
            }
        }
    }
    for (index, (binding, effect)) in workloads.iter().enumerate() {
        let is_shared = |target: &&TargetCluster| {
            (by_cluster.get(target.name.as_str()))
                .is_some_and(|(gaining, _)| gaining.iter().any(|other| *other != index))
        };
        if let Some(TargetCluster { name, .. }) = (effect.after.iter().find(is_shared))
            .filter(|_| has_topology_spread(binding) && effect.unplaced_replicas > 0)
        {
            let caveat = format!(
                "What its topology spread allows depends on the nodes that the new pods of other workloads get in {name}."
            );
            caveats.insert(index, caveat);
        }
    }
    caveats
}
