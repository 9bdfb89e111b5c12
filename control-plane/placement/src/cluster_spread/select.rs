//! Selects clusters under all `spreadConstraints` of a placement.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::placement::{SpreadConstraint, SpreadField};

use super::{
    choose::{Group, choose},
    clusters,
    order::{Candidate, CapacityNeed, Limits, sort},
};
use crate::fleet::ClusterView;

/// The reason why the spread constraints cannot be satisfied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectError {
    /// There are fewer clusters than the `minGroups` of the cluster constraint.
    #[error(
        "spreadConstraints require at least {wanted} cluster(s) (minGroups), but only {found} can be selected"
    )]
    TooFewClusters {
        /// The number of clusters available.
        found: usize,
        /// The value of `minGroups`.
        wanted: usize,
    },
    /// There are fewer groups than `minGroups`.
    #[error(
        "spreadConstraints require at least {wanted} group(s) by {by} (minGroups), but the eligible clusters span only {found}"
    )]
    TooFewGroups {
        /// The field or label that clusters are grouped by.
        by: String,
        /// The number of groups available.
        found: usize,
        /// The value of `minGroups`.
        wanted: usize,
    },
    /// No allowed number of groups contains the required number of clusters.
    #[error(
        "spreadConstraints require at least {clusters} cluster(s) within at most {max} group(s) by {by}, but no such selection was found"
    )]
    GroupsTooSmall {
        /// The field or label that clusters are grouped by.
        by: String,
        /// The largest number of groups that can be selected.
        max: usize,
        /// The `minGroups` of the cluster constraint.
        clusters: usize,
    },
    /// Even the largest allowed selection of clusters lacks capacity.
    #[error(
        "insufficient capacity: the best {clusters} cluster(s) that spreadConstraints allow can hold only {room} of {replicas} replicas"
    )]
    TooLittleRoom {
        /// The number of clusters in the selection.
        clusters: usize,
        /// The number of replicas that these clusters can hold.
        room: i64,
        /// The desired number of replicas.
        replicas: i64,
    },
}

/// The field or label that a constraint groups clusters by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum GroupBy<'a> {
    Region,
    Zone,
    Provider,
    Label(&'a str),
}

impl GroupBy<'_> {
    /// Returns a cluster's group, or `None` if it has none and so cannot be selected. A multi-zone cluster is grouped only
    /// with clusters that have the same list of zones.
    pub(super) fn of(&self, cluster: &ClusterView) -> Option<String> {
        let given = |value: &str| (!value.is_empty()).then(|| value.to_owned());
        match self {
            Self::Region => given(&cluster.region),
            Self::Provider => given(&cluster.provider),
            Self::Zone => given(&cluster.zones.join(",")),
            Self::Label(key) => cluster.labels.get(*key).cloned(),
        }
    }

    fn text(&self) -> String {
        match self {
            Self::Region => "region".into(),
            Self::Zone => "zone".into(),
            Self::Provider => "provider".into(),
            Self::Label(key) => format!("label {key}"),
        }
    }
}

/// A policy's limits on the number of clusters and on the number of groups of each grouping.
#[derive(Clone, Debug, Default)]
pub(super) struct SpreadLimits<'a> {
    pub clusters: Limits,
    pub groups: Vec<(GroupBy<'a>, Limits)>,
}

impl<'a> SpreadLimits<'a> {
    pub(super) fn new(constraints: &'a [SpreadConstraint]) -> Self {
        let mut spread_limits = Self::default();
        for constraint in constraints {
            let number = |given: Option<i64>| {
                given
                    .and_then(|given| usize::try_from(given).ok())
                    .filter(|&given| given > 0)
            };
            let limits = Limits {
                min: number(constraint.min_groups).unwrap_or(1),
                max: number(constraint.max_groups).unwrap_or(usize::MAX),
            };
            let by = match constraint.spread_by_field {
                _ if !constraint.spread_by_label.is_empty() => {
                    GroupBy::Label(&constraint.spread_by_label)
                }
                Some(SpreadField::Region) => GroupBy::Region,
                Some(SpreadField::Zone) => GroupBy::Zone,
                Some(SpreadField::Provider) => GroupBy::Provider,
                _ => {
                    spread_limits.clusters = limits;
                    continue;
                }
            };
            spread_limits.groups.push((by, limits));
        }
        spread_limits
            .groups
            .sort_by_key(|(by, _)| *by != GroupBy::Region);
        spread_limits
    }
}

/// Selects clusters that satisfy all constraints, and returns the most preferred first.
///
/// A single grouping is solved exactly. With several, only the first is (region comes before zone, provider and labels), and
/// the limits of the others are enforced by skipping clusters that would exceed them. If that leaves too few clusters, the
/// result is an error, never a violated constraint.
pub fn select<'a>(
    candidates: &[Candidate<'a>],
    constraints: &[SpreadConstraint],
    need: CapacityNeed,
) -> Result<Vec<Candidate<'a>>, SelectError> {
    let mut sorted = candidates.to_vec();
    sort(&mut sorted);
    if constraints.is_empty() {
        return Ok(sorted);
    }
    let spread_limits = SpreadLimits::new(constraints);
    sorted.retain(|candidate| {
        spread_limits
            .groups
            .iter()
            .all(|(by, _)| by.of(candidate.cluster).is_some())
    });
    match spread_limits.groups.as_slice() {
        [] => {
            let chosen = clusters::choose(&sorted, spread_limits.clusters, need)?;
            debug_assert_eq!(check(&chosen, spread_limits.clusters, &[]), Ok(()));
            Ok(chosen)
        }
        [(by, limits), others @ ..] => {
            let chosen =
                select_by_group(&sorted, (by, *limits), spread_limits.clusters, need, others)?;
            check(&chosen, spread_limits.clusters, &spread_limits.groups)?;
            Ok(chosen)
        }
    }
}

fn select_by_group<'a>(
    sorted: &[Candidate<'a>],
    (by, limits): (&GroupBy<'_>, Limits),
    clusters: Limits,
    need: CapacityNeed,
    others: &[(GroupBy<'_>, Limits)],
) -> Result<Vec<Candidate<'a>>, SelectError> {
    let mut members: BTreeMap<String, Vec<Candidate<'a>>> = BTreeMap::new();
    for candidate in sorted {
        if let Some(group) = by.of(candidate.cluster) {
            members.entry(group).or_default().push(*candidate);
        }
    }
    if members.len() < limits.min {
        return Err(SelectError::TooFewGroups {
            by: by.text(),
            found: members.len(),
            wanted: limits.min,
        });
    }
    let weigh = |members: &[Candidate<'_>]| match need {
        CapacityNeed::Shares(replicas) => divided_weight(members, replicas, limits, clusters),
        CapacityNeed::Copies(replicas) => duplicated_weight(members, replicas),
    };
    let groups: Vec<Group<'_>> = members
        .iter()
        .map(|(name, members)| Group {
            name,
            size: members.len(),
            weight: weigh(members),
        })
        .collect();
    // Every selected group contributes a cluster, so the limit on clusters also limits the groups.
    let limits = Limits {
        min: limits.min,
        max: limits.max.min(clusters.max),
    };
    let set = choose(&groups, limits, clusters.min).ok_or(SelectError::GroupsTooSmall {
        by: by.text(),
        max: limits.max.min(groups.len()),
        clusters: clusters.min,
    })?;
    let mut rest = Vec::new();
    let mut chosen = Vec::new();
    for at in set {
        let members = &members[groups[at].name];
        chosen.push(members[0]);
        rest.extend_from_slice(&members[1..]);
    }
    sort(&mut rest);
    let mut used_groups: Vec<BTreeSet<Option<String>>> = others
        .iter()
        .map(|(by, _)| chosen.iter().map(|one| by.of(one.cluster)).collect())
        .collect();
    for candidate in rest {
        if chosen.len() >= clusters.max {
            break;
        }
        let more: Vec<_> = others
            .iter()
            .map(|(by, _)| by.of(candidate.cluster))
            .collect();
        // An additional cluster must keep every other grouping within its `maxGroups`.
        let fits =
            others
                .iter()
                .zip(&used_groups)
                .zip(&more)
                .all(|(((_, limits), used_groups), more)| {
                    used_groups.contains(more) || used_groups.len() < limits.max
                });
        if fits {
            chosen.push(candidate);
            for (used_groups, more) in used_groups.iter_mut().zip(more) {
                used_groups.insert(more);
            }
        }
    }
    Ok(chosen)
}

/// Verifies that a selection satisfies the limits on clusters and groups.
pub(super) fn check(
    chosen: &[Candidate<'_>],
    clusters: Limits,
    groups: &[(GroupBy<'_>, Limits)],
) -> Result<(), SelectError> {
    if chosen.len() < clusters.min {
        return Err(SelectError::TooFewClusters {
            found: chosen.len(),
            wanted: clusters.min,
        });
    }
    debug_assert!(chosen.len() <= clusters.max, "{} clusters", chosen.len());
    for (by, limits) in groups {
        let mut found: Vec<_> = chosen
            .iter()
            .map(|candidate| by.of(candidate.cluster))
            .collect();
        found.sort();
        found.dedup();
        if found.len() < limits.min {
            let (by, found, wanted) = (by.text(), found.len(), limits.min);
            return Err(SelectError::TooFewGroups { by, found, wanted });
        }
        if found.len() > limits.max {
            let (by, max, clusters) = (by.text(), limits.max, clusters.min);
            return Err(SelectError::GroupsTooSmall { by, max, clusters });
        }
    }
    Ok(())
}

/// The factor by which one cluster or one replica outweighs cluster scores in a group's weight.
const WEIGHT_UNIT: i64 = 1000;

/// Weighs a group for duplicated replicas: by the number of clusters that can hold all replicas, then their mean score.
fn duplicated_weight(members: &[Candidate<'_>], replicas: i64) -> i64 {
    let valid: Vec<i64> = members
        .iter()
        .filter(|member| member.available >= replicas)
        .map(|member| member.score)
        .collect();
    let count = i64::try_from(valid.len()).unwrap_or(i64::MAX);
    if count == 0 {
        0
    } else {
        count.saturating_mul(WEIGHT_UNIT) + valid.iter().sum::<i64>() / count
    }
}

/// Weighs a group for divided replicas: by how much of its share it can hold, then the mean score of the clusters needed.
fn divided_weight(
    members: &[Candidate<'_>],
    replicas: i64,
    groups: Limits,
    clusters: Limits,
) -> i64 {
    let shares = i64::try_from(groups.min).unwrap_or(i64::MAX);
    let target = replicas / shares + i64::from(replicas % shares != 0);
    let enough = clusters.min.max(groups.min);
    let (mut capacity, mut score, mut count) = (0_i64, 0_i64, 0_usize);
    for member in members {
        capacity = capacity.saturating_add(member.available);
        score = score.saturating_add(member.score);
        count += 1;
        if count >= enough && capacity >= target {
            break;
        }
    }
    let count = i64::try_from(count).unwrap_or(i64::MAX).max(1);
    capacity
        .min(target)
        .saturating_mul(WEIGHT_UNIT)
        .saturating_add(score / count)
}
