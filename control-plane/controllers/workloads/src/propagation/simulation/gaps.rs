//! Says of which workloads more or fewer replicas may fit than a simulation shows, because the members choose the nodes.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_placement::{
    capacity::{
        ReplicaRequests, ReservedCapacity,
        gaps::{depend_on_nodes, may_fit_more},
    },
    decision::choice::divides_by_capacity,
    fleet::ClusterView,
};
use evenkeel_planner::{
    memory::TrackedBinding,
    objects::{
        binding::{is_placed_in, share},
        quota::QUOTA_EXCEEDED,
    },
    relations::index::presence::has_topology_spread,
};
use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    simulation::SimulatedWorkload,
    taint,
};

/// The most clusters that a sentence names.
const MAX_NAMES: usize = 5;

/// Returns the workloads that are divided by capacity, and whose unplaced replicas may fit into a cluster beside the `gains` of others.
fn fitting_later(
    cluster: &ClusterView,
    gains: &[(&ResourceBindingSpec, i64)],
    workloads: &[(&TrackedBinding, &mut SimulatedWorkload)],
) -> Vec<usize> {
    fn requests(spec: &ResourceBindingSpec) -> ReplicaRequests<'_> {
        ReplicaRequests::new(spec.replica_requirements.as_ref())
    }
    let mut all = ReservedCapacity::default();
    for (spec, gain) in gains {
        all.add(&requests(spec), *gain);
    }
    let may_fit = |index: &usize| {
        let (binding, effect) = &workloads[*index];
        let is_wanted = effect.unplaced_replicas > 0
            && effect.reason != QUOTA_EXCEEDED
            && binding.spec.placement.as_ref().is_some_and(|placement| {
                divides_by_capacity(placement)
                    && is_placed_in(placement, cluster)
                    && taint::first_untolerated(&cluster.taints, &placement.cluster_tolerations)
                        .is_none()
            });
        is_wanted && {
            let own = share(&effect.after, &cluster.name) - share(&effect.before, &cluster.name);
            let own = i64::from(own.max(0));
            let mut others = all.clone();
            others.add(&requests(&binding.spec), -own);
            may_fit_more(cluster, (&binding.spec, own), &others)
        }
    };
    (0..workloads.len()).filter(may_fit).collect()
}

/// Returns the sentences for the workloads that may not fit as predicted, or of which another part may fit, with their indexes.
pub(super) fn caveats(
    fleet: &[Arc<ClusterView>],
    workloads: &[(&TrackedBinding, &mut SimulatedWorkload)],
) -> Vec<(usize, String)> {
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
    let mut later = BTreeMap::<_, Vec<_>>::new();
    for cluster in fleet {
        let Some((indexes, gains)) = by_cluster.get(cluster.name.as_str()) else {
            continue;
        };
        for index in fitting_later(cluster, gains, workloads) {
            later.entry(index).or_default().push(cluster.name.clone());
        }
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
            by_cluster
                .get(target.name.as_str())
                .is_some_and(|(gaining, _)| gaining.iter().any(|other| *other != index))
        };
        if has_topology_spread(binding)
            && effect.unplaced_replicas > 0
            && let Some(TargetCluster { name, .. }) = effect.after.iter().find(is_shared)
        {
            let caveat = format!(
                "What its topology spread allows depends on the nodes that the new pods of other workloads get in {name}."
            );
            caveats.insert(index, caveat);
        }
    }
    let later = later.into_iter().map(|(index, clusters)| {
        let names = clusters[..clusters.len().min(MAX_NAMES)].join(", ");
        (index, format!("More of its replicas may fit in {names}, depending on the nodes that the new pods of other workloads get."))
    });
    caveats.into_iter().chain(later).collect()
}
