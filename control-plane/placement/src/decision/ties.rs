//! Chooses among selected clusters of equal static weight, if there are too few replicas for all of them.
//!
//! The division alone would go by their names. It could then leave out a group that `minGroups` asks for. It would also move replicas
//! whenever the next selection has another cluster in the place of one that got none.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::{binding::TargetCluster, placement::SpreadConstraint};

use crate::{
    cluster_spread::missing::MissingGroups,
    division::assign::{Candidate, DivisionRequest, static_weights},
};

/// Gives the contested replicas to clusters that add a missing group, and then to those that have the workload.
pub(super) fn break_ties(
    demand: DivisionRequest<'_>,
    candidates: &[Candidate<'_>],
    constraints: &[SpreadConstraint],
    targets: &mut Vec<TargetCluster>,
) {
    if constraints.is_empty() || demand.replicas <= 0 || targets.len() == candidates.len() {
        return;
    }
    let Some(weights) = static_weights(demand, candidates) else {
        return;
    };
    let assigned: BTreeSet<_> = targets.iter().map(|one| one.name.clone()).collect();
    let previous = demand.previous.iter().filter(|_| !demand.fresh);
    let current: BTreeSet<_> = previous.map(|one| one.name.as_str()).collect();
    let mut equals: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (one, weight) in candidates.iter().zip(weights) {
        let class = equals.entry((one.tier, weight)).or_default();
        class.push(one.cluster);
    }
    // Where one cluster has no replica, its equals have at most one.
    let (settled, contested): (Vec<_>, Vec<_>) = (equals.into_values())
        .partition(|class| class.iter().all(|view| assigned.contains(&view.name)));
    let mut missing = MissingGroups::new(constraints);
    for view in settled.into_iter().flatten() {
        missing.add(view);
    }
    for mut class in contested {
        let names: BTreeSet<_> = class.iter().map(|view| &view.name).collect();
        let before = targets.len();
        targets.retain(|one| !names.contains(&one.name));
        let replicas = before - targets.len();
        class.sort_by_key(|view| {
            let name = view.name.as_str();
            (!current.contains(name), !assigned.contains(name), name)
        });
        if missing.are_among(&class[..replicas]) {
            class.truncate(replicas);
        }
        for _ in 0..replicas {
            let view = class.remove(missing.best_of(&class).unwrap_or(0));
            missing.add(view);
            targets.push(TargetCluster {
                name: view.name.clone(),
                replicas: 1,
                ..TargetCluster::default()
            });
        }
    }
    targets.sort_by(|a, b| a.name.cmp(&b.name));
}
