//! Returns a workload that runs nowhere to its [homes](crate::relations), by giving them to the solver as its previous placement. The
//! solver keeps of that what the policy allows, as it does for a workload that runs.

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    placement::{Placement, SpreadField},
};

use crate::{
    input::find_cluster,
    objects::binding,
    observe::{
        Facts,
        data::has_claims,
        policy::{is_allowed, open_clusters},
    },
};

/// Returns the placement that the workload had, or nothing if it has no home or has replicas somewhere.
pub(super) fn previous_placement(
    facts: Facts<'_>,
    spec: &ResourceBindingSpec,
) -> Vec<TargetCluster> {
    let snapshot = facts.snapshot;
    if wakes_beside_data(facts, spec) {
        let seeded = |target: &TargetCluster| TargetCluster {
            replicas: 1,
            ..target.clone()
        };
        return spec.clusters.iter().map(seeded).collect();
    }
    let is_placed = !spec.clusters.is_empty() || !spec.graceful_eviction_tasks.is_empty();
    // A victim would take the capacity back from its preemptor.
    let is_victim = snapshot
        .binding
        .as_ref()
        .is_some_and(|stored| !stored.memory.moves.preempted.is_empty());
    if snapshot.homes.is_empty() || is_placed || is_victim {
        return Vec::new();
    }
    let is_divided = binding::is_divided(spec);
    let max_clusters = spec
        .placement
        .as_ref()
        .and_then(max_clusters)
        .unwrap_or(usize::MAX);
    let mut clusters = Vec::new();
    for home in &snapshot.homes {
        // Earlier moves have left older data in further clusters, and the workload must not return to that.
        let has_all_replicas = is_divided && binding::total(&clusters) >= spec.replicas.into();
        if clusters.len() >= max_clusters || (has_all_replicas && !home.has_orphan) {
            break;
        }
        let view = find_cluster(snapshot.fleet, &home.cluster);
        if view.is_some_and(|view| is_allowed(snapshot, spec, view)) {
            clusters.push(TargetCluster {
                name: home.cluster.clone(),
                replicas: if is_divided {
                    home.replicas.max(1)
                } else {
                    spec.replicas
                },
                ..TargetCluster::default()
            });
        }
    }
    clusters.sort_by(|a, b| a.name.cmp(&b.name));
    clusters
}

/// Returns whether a workload with claims is scaled up from zero. Its shares of zero would not hold it where it has run. One that has
/// never run is in all open clusters, and has no reason to prefer any.
fn wakes_beside_data(facts: Facts<'_>, spec: &ResourceBindingSpec) -> bool {
    let is_waking = binding::is_divided(spec)
        && !spec.clusters.is_empty()
        && binding::total(&spec.clusters) == 0;
    is_waking
        && has_claims(facts.object)
        && open_clusters(facts.snapshot, spec).any(|view| !binding::has(&spec.clusters, &view.name))
}

fn max_clusters(placement: &Placement) -> Option<usize> {
    let mut constraints = placement.spread_constraints.iter();
    let by_cluster =
        constraints.find(|constraint| constraint.spread_by_field == Some(SpreadField::Cluster))?;
    usize::try_from(by_cluster.max_groups?)
        .ok()
        .filter(|max| *max > 0)
}

/// Returns the name of the first affinity term that selects a cluster. The workload may have failed over to a later term.
pub(super) fn affinity_term<'a>(
    spec: &'a ResourceBindingSpec,
    cluster: &ClusterView,
) -> Option<&'a str> {
    let mut terms = spec.placement.as_ref()?.cluster_affinities.iter();
    let term = terms.find(|term| binding::is_in_term(term, cluster))?;
    Some(&term.affinity_name)
}
