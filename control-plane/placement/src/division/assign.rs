//! Karmada's replica scheduling strategies: Duplicated, Weighted (static or dynamic) and Aggregated.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
};

use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    placement::{ReplicaDivisionPreference, ReplicaSchedulingStrategy, ReplicaSchedulingType},
};

use super::{
    check::check,
    webster::{Party, TieBreak, allocate},
};
use crate::{affinity, fleet::ClusterView};

/// A selected cluster that can receive replicas.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The cluster.
    pub cluster: &'a ClusterView,
    /// The number of additional replicas that fit in the cluster.
    pub allocatable: i64,
    /// The overflow tier: 0 if the cluster matches the affinity itself, 1 and up for the `overflowAffinities`.
    pub tier: u32,
}

/// The replicas to divide, and the strategy to divide them by.
#[derive(Clone, Copy, Debug)]
pub struct DivisionRequest<'a> {
    /// The desired replicas of the resource template.
    pub replicas: i64,
    /// The policy's `replicaScheduling`. With `None`, each cluster gets all replicas.
    pub strategy: Option<&'a ReplicaSchedulingStrategy>,
    /// The current assignment.
    pub previous: &'a [TargetCluster],
    /// The template's UID, which breaks ties.
    pub uid: &'a str,
    /// Whether to divide from scratch, ignoring the current assignment.
    pub fresh: bool,
}

impl<'a> DivisionRequest<'a> {
    /// Reads the request from a binding. A resource without replicas, or with more than one component, is not divided, and
    /// every candidate gets all of it.
    pub fn of(binding: &'a ResourceBindingSpec, fresh: bool) -> Self {
        let is_workload = binding.replicas > 0 || binding.replica_requirements.is_some();
        let divisible = is_workload && binding.components.len() <= 1;
        let placement = binding.placement.as_ref().filter(|_| divisible);
        Self {
            replicas: if divisible {
                binding.replicas.into()
            } else {
                0
            },
            strategy: placement.and_then(|placement| placement.replica_scheduling.as_ref()),
            previous: &binding.clusters,
            uid: &binding.resource.uid,
            fresh,
        }
    }
}

/// The reason why replicas could not be divided. The messages equal Karmada's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DivisionError {
    /// There are no candidate clusters.
    #[error("no clusters available to schedule")]
    NoClusters,
    /// The clusters have too little capacity.
    #[error("{context}Clusters available replicas {available} are not enough to schedule.")]
    NotEnough {
        /// The message prefix that names the failed operation.
        context: &'static str,
        /// The number of replicas that fit.
        available: i64,
    },
    /// All overflow tiers together have too little capacity.
    #[error("Clusters available replicas are not enough to schedule.")]
    TiersNotEnough,
    /// The type is `Divided` without a known `replicaDivisionPreference`. Admission sets a default, so the object bypassed it.
    #[error(
        "unsupported replica scheduling strategy, replicaSchedulingType: Divided, replicaDivisionPreference: , please try another scheduling strategy"
    )]
    NoPreference,
}

pub(super) enum Method<'a> {
    Duplicated,
    Static(&'a ReplicaSchedulingStrategy),
    Dynamic,
    Aggregated,
}

pub(super) fn method(
    strategy: Option<&ReplicaSchedulingStrategy>,
) -> Result<Method<'_>, DivisionError> {
    let Some(strategy) = strategy else {
        return Ok(Method::Duplicated);
    };
    if strategy.replica_scheduling_type == Some(ReplicaSchedulingType::Duplicated) {
        return Ok(Method::Duplicated);
    }
    match &strategy.replica_division_preference {
        Some(ReplicaDivisionPreference::Aggregated) => Ok(Method::Aggregated),
        Some(ReplicaDivisionPreference::Weighted) => {
            let preference = strategy.weight_preference.as_ref();
            let dynamic = preference.is_some_and(|weights| weights.dynamic_weight.is_some());
            Ok(if dynamic {
                Method::Dynamic
            } else {
                Method::Static(strategy)
            })
        }
        None | Some(ReplicaDivisionPreference::Other(_)) => Err(DivisionError::NoPreference),
    }
}

/// Divides replicas among the candidates, whose order breaks ties in capacity. The result is sorted by name and omits
/// clusters with zero replicas. The exception is a workload with zero desired replicas, which stays in every candidate that
/// already has it.
pub fn assign(
    demand: DivisionRequest<'_>,
    candidates: &[Candidate<'_>],
) -> Result<Vec<TargetCluster>, DivisionError> {
    let clusters = divide(demand, candidates)?;
    debug_assert_eq!(check(demand, candidates, &clusters), Ok(()));
    Ok(clusters)
}

fn divide(
    demand: DivisionRequest<'_>,
    candidates: &[Candidate<'_>],
) -> Result<Vec<TargetCluster>, DivisionError> {
    if candidates.is_empty() {
        return Err(DivisionError::NoClusters);
    }
    let method = method(demand.strategy)?;
    if demand.replicas <= 0 {
        return Ok(assign_zero_replicas(demand, candidates, &method));
    }
    let mut tiers: BTreeMap<u32, Vec<Candidate<'_>>> = BTreeMap::new();
    for candidate in candidates {
        tiers.entry(candidate.tier).or_default().push(*candidate);
    }
    let mut shares = Shares::new();
    if tiers.len() == 1 || matches!(method, Method::Duplicated) {
        divide_tier(demand, candidates, &method, demand.replicas, &mut shares)?;
    } else {
        let previous = replicas_of(demand.previous);
        let mut left = demand.replicas;
        for tier in tiers.values() {
            let own = |candidate: &Candidate<'_>| {
                let own = previous
                    .get(candidate.cluster.name.as_str())
                    .copied()
                    .unwrap_or(0);
                candidate.allocatable.saturating_add(own)
            };
            let capacity = tier.iter().map(own).fold(0, i64::saturating_add);
            let target = left.min(capacity);
            if target > 0 {
                divide_tier(demand, tier, &method, target, &mut shares)?;
            }
            left -= target;
        }
        if left > 0 {
            return Err(DivisionError::TiersNotEnough);
        }
    }
    Ok(shares
        .into_iter()
        .filter(|&(_, replicas)| replicas > 0)
        .map(|(name, replicas)| target(name, replicas))
        .collect())
}

/// Replica counts by cluster name.
type Shares<'a> = BTreeMap<&'a str, i64>;

pub(crate) fn target(name: &str, replicas: i64) -> TargetCluster {
    TargetCluster {
        name: name.to_owned(),
        replicas: i32::try_from(replicas).unwrap_or(i32::MAX),
        ..TargetCluster::default()
    }
}

fn replicas_of(targets: &[TargetCluster]) -> HashMap<&str, i64> {
    targets
        .iter()
        .map(|target| (target.name.as_str(), i64::from(target.replicas)))
        .collect()
}

/// Keeps a workload that is scaled to zero in its current clusters, so that it is there when it is scaled up again.
fn assign_zero_replicas(
    demand: DivisionRequest<'_>,
    candidates: &[Candidate<'_>],
    method: &Method<'_>,
) -> Vec<TargetCluster> {
    let has = |name: &str| demand.previous.iter().any(|previous| previous.name == name);
    let names = candidates
        .iter()
        .map(|candidate| candidate.cluster.name.as_str());
    let mut kept: Vec<&str> = names.clone().filter(|name| has(name)).collect();
    if kept.is_empty() || matches!(method, Method::Duplicated) {
        kept = names.collect();
    }
    kept.sort_unstable();
    kept.into_iter().map(|name| target(name, 0)).collect()
}

fn divide_tier<'a>(
    demand: DivisionRequest<'a>,
    candidates: &[Candidate<'a>],
    method: &Method<'_>,
    replicas: i64,
    shares: &mut Shares<'a>,
) -> Result<(), DivisionError> {
    match method {
        Method::Duplicated => {
            shares.extend(
                candidates
                    .iter()
                    .map(|candidate| (candidate.cluster.name.as_str(), replicas)),
            );
            Ok(())
        }
        Method::Static(strategy) => {
            divide_by_static_weights(demand, candidates, strategy, replicas, shares);
            Ok(())
        }
        Method::Dynamic => divide_by_capacity(demand, candidates, replicas, false, shares),
        Method::Aggregated => divide_by_capacity(demand, candidates, replicas, true, shares),
    }
}

/// Returns the highest weight among the rules that match a cluster, if any does.
pub(crate) fn static_weight(
    strategy: &ReplicaSchedulingStrategy,
    cluster: &ClusterView,
) -> Option<i64> {
    (strategy.weight_preference.iter())
        .flat_map(|preference| &preference.static_weight_list)
        .filter(|rule| affinity::matches(&rule.target_cluster, cluster))
        .map(|rule| rule.weight.max(0))
        .max()
}

/// Returns the weight of each candidate, if the replicas are divided by static weights.
pub(crate) fn static_weights(
    demand: DivisionRequest<'_>,
    candidates: &[Candidate<'_>],
) -> Option<Vec<i64>> {
    let Ok(Method::Static(strategy)) = method(demand.strategy) else {
        return None;
    };
    let weight = |one: &Candidate<'_>| static_weight(strategy, one.cluster).unwrap_or(0);
    Some(candidates.iter().map(weight).collect())
}

/// Divides by static weights. A cluster gets nothing if no rule matches it. If no cluster has a positive weight, all are weighted
/// equally.
fn divide_by_static_weights<'a>(
    demand: DivisionRequest<'_>,
    candidates: &[Candidate<'a>],
    strategy: &ReplicaSchedulingStrategy,
    replicas: i64,
    shares: &mut Shares<'a>,
) {
    let mut weighted: Vec<(&str, i64)> = candidates
        .iter()
        .filter_map(|one| {
            Some((
                one.cluster.name.as_str(),
                static_weight(strategy, one.cluster)?,
            ))
        })
        .collect();
    if weighted.iter().all(|&(_, weight)| weight == 0) {
        weighted = candidates
            .iter()
            .map(|candidate| (candidate.cluster.name.as_str(), 1))
            .collect();
    }
    divide_proportionally(weighted, replicas, demand.uid, shares);
}

/// Divides `replicas` in proportion to the weights, and adds the result to `shares`.
fn divide_proportionally<'a>(
    weighted: Vec<(&'a str, i64)>,
    replicas: i64,
    uid: &str,
    shares: &mut Shares<'a>,
) {
    let mut parties: Vec<_> = weighted
        .into_iter()
        .map(|(name, votes)| Party {
            name,
            votes: votes.max(0),
            seats: 0,
        })
        .collect();
    allocate(&mut parties, replicas, TieBreak::of_uid(uid));
    for party in parties {
        *shares.entry(party.name).or_default() += party.seats;
    }
}

/// Divides by capacity without moving replicas. Scaling up divides the additional replicas by free capacity, and scaling down
/// divides the total by current replicas. A fresh division counts the current replicas as free capacity.
fn divide_by_capacity<'a>(
    demand: DivisionRequest<'a>,
    candidates: &[Candidate<'a>],
    replicas: i64,
    aggregated: bool,
    shares: &mut Shares<'a>,
) -> Result<(), DivisionError> {
    let allocatable: HashMap<&str, i64> = candidates
        .iter()
        .map(|candidate| {
            (
                candidate.cluster.name.as_str(),
                candidate.allocatable.max(0),
            )
        })
        .collect();
    // Keep the order of the binding, which breaks ties when scaling down.
    let scheduled: Vec<(&str, i64)> = demand
        .previous
        .iter()
        .filter(|previous| allocatable.contains_key(previous.name.as_str()))
        .map(|previous| (previous.name.as_str(), i64::from(previous.replicas)))
        .collect();
    let own: HashMap<&str, i64> = scheduled.iter().copied().collect();
    let assigned = scheduled
        .iter()
        .map(|&(_, replicas)| replicas)
        .fold(0, i64::saturating_add);
    let free = |fresh: bool| -> Vec<(&'a str, i64)> {
        let of = |candidate: &Candidate<'a>| {
            let name = candidate.cluster.name.as_str();
            let own = if fresh {
                own.get(name).copied().unwrap_or(0)
            } else {
                0
            };
            (name, candidate.allocatable.max(0).saturating_add(own))
        };
        candidates.iter().map(of).collect()
    };
    let (context, mut weighted, target, keeps) = if demand.fresh {
        ("failed to do fresh scale: ", free(true), replicas, false)
    } else if assigned > replicas {
        ("failed to scale down: ", scheduled.clone(), replicas, false)
    } else if assigned < replicas {
        (
            "failed to scale up: ",
            free(false),
            replicas - assigned,
            true,
        )
    } else {
        shares.extend(scheduled);
        return Ok(());
    };
    let available = weighted
        .iter()
        .map(|&(_, weight)| weight)
        .fold(0, i64::saturating_add);
    if available < target {
        return Err(DivisionError::NotEnough { context, available });
    }
    if aggregated {
        let used = |name: &str| keeps && own.get(name).is_some_and(|&replicas| replicas > 0);
        weighted.sort_by_key(|&(name, weight)| (!used(name), Reverse(weight)));
        let mut covered = 0_i64;
        let enough = weighted.iter().position(|&(_, weight)| {
            covered = covered.saturating_add(weight);
            covered >= target
        });
        weighted.truncate(enough.map_or(weighted.len(), |last| last + 1));
    }
    if keeps {
        shares.extend(scheduled);
    }
    divide_proportionally(weighted, target, demand.uid, shares);
    Ok(())
}
