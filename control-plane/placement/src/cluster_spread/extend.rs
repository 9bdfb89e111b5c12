//! Extends an existing cluster selection, so that spread constraints alone never move a running workload.

use std::collections::BTreeSet;

use evenkeel_shared::placement::SpreadConstraint;

use super::{
    clusters::total_capacity,
    order::{Candidate, CapacityNeed, sort},
    select::{SpreadLimits, check},
};

/// Returns whether a workload in this many clusters may get no further one, so that [`extend`] ignores all others.
pub(crate) fn is_full(clusters: usize, constraints: &[SpreadConstraint]) -> bool {
    clusters >= SpreadLimits::new(constraints).clusters.max
}

/// Returns the candidates that already have the workload, plus as many others, in order of preference, as the constraints
/// allow. Returns `None` if no candidate has the workload, or if the result violates a constraint or lacks capacity.
pub(crate) fn extend<'a>(
    candidates: &[Candidate<'a>],
    constraints: &[SpreadConstraint],
    need: CapacityNeed,
    has_workload: impl Fn(&Candidate<'a>) -> bool,
) -> Option<Vec<Candidate<'a>>> {
    let spread_limits = SpreadLimits::new(constraints);
    // As in a fresh selection, use as few groups as possible for the first grouping, and up to the maximum for the others.
    let max_groups = |kind: usize| {
        let limits = spread_limits.groups[kind].1;
        if kind == 0 { limits.min } else { limits.max }
    };
    let groups_of = |candidate: &Candidate<'a>| -> Option<Vec<String>> {
        spread_limits
            .groups
            .iter()
            .map(|(by, _)| by.of(candidate.cluster))
            .collect()
    };
    let mut chosen = Vec::new();
    let mut used_groups = vec![BTreeSet::new(); spread_limits.groups.len()];
    let (current, mut others): (Vec<_>, Vec<_>) =
        candidates.iter().copied().partition(&has_workload);
    if current.is_empty() {
        return None;
    }
    for candidate in current {
        // A cluster that belongs to no group would violate the constraints.
        let groups = groups_of(&candidate)?;
        for (used_groups, group) in used_groups.iter_mut().zip(groups) {
            used_groups.insert(group);
        }
        chosen.push(candidate);
    }
    if chosen.len() < spread_limits.clusters.max {
        sort(&mut others);
    }
    for candidate in others {
        if chosen.len() >= spread_limits.clusters.max {
            break;
        }
        let Some(groups) = groups_of(&candidate) else {
            continue;
        };
        let fits = (0..groups.len()).all(|kind| {
            used_groups[kind].contains(&groups[kind]) || used_groups[kind].len() < max_groups(kind)
        });
        if fits {
            for (used_groups, group) in used_groups.iter_mut().zip(groups) {
                used_groups.insert(group);
            }
            chosen.push(candidate);
        }
    }
    let enough = match need {
        CapacityNeed::Copies(_) => true,
        CapacityNeed::Shares(replicas) => total_capacity(&chosen) >= replicas,
    };
    let within = chosen.len() <= spread_limits.clusters.max;
    let satisfied = within && check(&chosen, spread_limits.clusters, &spread_limits.groups).is_ok();
    sort(&mut chosen);
    (enough && satisfied).then_some(chosen)
}
