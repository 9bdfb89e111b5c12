//! Extends an existing cluster selection, so that spread constraints alone never move a running workload.

use std::collections::BTreeSet;

use evenkeel_shared::placement::SpreadConstraint;

use super::{
    clusters::room,
    order::{Candidate, Need, sort},
    select::{Wanted, check},
};

/// Returns the candidates that already have the workload, plus as many others, in order of preference, as the constraints
/// allow. Returns `None` if no candidate has the workload, or if the result violates a constraint or lacks capacity.
pub fn extend<'a>(
    candidates: &[Candidate<'a>],
    constraints: &[SpreadConstraint],
    need: Need,
    holds: impl Fn(&Candidate<'a>) -> bool,
) -> Option<Vec<Candidate<'a>>> {
    let wanted = Wanted::new(constraints);
    // As in a fresh selection, use as few groups as possible for the first grouping, and up to the maximum for the others.
    let most = |kind: usize| {
        let limits = wanted.groups[kind].1;
        if kind == 0 { limits.min } else { limits.max }
    };
    let groups_of = |one: &Candidate<'a>| -> Option<Vec<String>> {
        wanted
            .groups
            .iter()
            .map(|(by, _)| by.of(one.cluster))
            .collect()
    };
    let mut chosen = Vec::new();
    let mut held = vec![BTreeSet::new(); wanted.groups.len()];
    let (standing, mut others): (Vec<_>, Vec<_>) = candidates.iter().copied().partition(&holds);
    if standing.is_empty() {
        return None;
    }
    for one in standing {
        // A cluster that belongs to no group would violate the constraints.
        let groups = groups_of(&one)?;
        for (held, group) in held.iter_mut().zip(groups) {
            held.insert(group);
        }
        chosen.push(one);
    }
    sort(&mut others);
    for one in others {
        if chosen.len() >= wanted.clusters.max {
            break;
        }
        let Some(groups) = groups_of(&one) else {
            continue;
        };
        let fits = (0..groups.len())
            .all(|kind| held[kind].contains(&groups[kind]) || held[kind].len() < most(kind));
        if fits {
            for (held, group) in held.iter_mut().zip(groups) {
                held.insert(group);
            }
            chosen.push(one);
        }
    }
    let enough = match need {
        Need::Copies(_) => true,
        Need::Shares(replicas) => room(&chosen) >= replicas,
    };
    let within = chosen.len() <= wanted.clusters.max;
    let kept = within && check(&chosen, wanted.clusters, &wanted.groups).is_ok();
    sort(&mut chosen);
    (enough && kept).then_some(chosen)
}
