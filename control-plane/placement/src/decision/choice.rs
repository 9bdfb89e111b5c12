//! Selects among the eligible clusters and assigns replicas to them.

use std::collections::HashMap;

use evenkeel_shared::{
    binding::TargetCluster,
    placement::{Placement, ReplicaDivisionPreference, ReplicaSchedulingType},
};

use super::{
    SchedulingRequest, cells,
    cells::{Constraints, UnplacedReplicas},
    explanation::TermResult,
    ties::break_ties,
};
pub use crate::compat::decision_choice::*;
use crate::{
    capacity::estimate::{Bounds, Estimator},
    cluster_spread::{
        extend::{extend, is_full},
        order::{Candidate, CapacityNeed},
        select::{SelectError, select},
    },
    division::{
        assign,
        assign::{DivisionError, DivisionRequest, assign},
    },
    fleet::ClusterView,
};

/// The reason why the eligible clusters cannot satisfy a placement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AssignmentError {
    /// The `spreadConstraints` cannot be satisfied.
    #[error("{0}.")]
    Groups(#[from] SelectError),
    /// The replicas cannot be divided.
    #[error("{}", describe(.0))]
    Division(#[from] DivisionError),
    /// No replica can be placed under the topology spread constraints.
    #[error("{0}")]
    Spread(UnplacedReplicas),
}

/// Describes a failed division for the binding's status. The error's own text is Karmada's, which names no cause.
fn describe(error: &DivisionError) -> String {
    match error {
        DivisionError::NotEnough { available, .. } => format!(
            "insufficient capacity: the eligible clusters hold only {available} of the replicas to be placed."
        ),
        other => other.to_string(),
    }
}

/// An assignment of replicas to clusters.
#[derive(Clone, Debug, PartialEq)]
pub struct Assignment {
    /// The target clusters, sorted by name.
    pub clusters: Vec<TargetCluster>,
    /// The replicas that could not be placed, if any, and why.
    pub short: Option<UnplacedReplicas>,
}

/// The score of a cluster that already has the workload.
const CURRENT_CLUSTER_SCORE: i64 = 100;

/// The capacity value that stands for "unlimited".
pub(super) const UNLIMITED_CAPACITY: i64 = i32::MAX as i64;

/// Selects among the eligible clusters, each given with its overflow tier, and assigns replicas.
///
/// Running replicas stay in their clusters as long as those are eligible and the constraints are satisfied. The reasoning is
/// recorded in `term_explanation`, if that is given.
pub fn choose(
    request: &SchedulingRequest<'_>,
    eligible: &[(&ClusterView, u32)],
    term_explanation: Option<&mut TermResult>,
) -> Result<Assignment, AssignmentError> {
    choose_within(request, &Bounds::default(), eligible, term_explanation)
}

pub(super) fn choose_within(
    request: &SchedulingRequest<'_>,
    bounds: &Bounds,
    eligible: &[(&ClusterView, u32)],
    mut term_explanation: Option<&mut TermResult>,
) -> Result<Assignment, AssignmentError> {
    let SelectedClusters {
        demand,
        clusters: chosen,
        constraints,
    } = SelectedClusters::new(request, bounds, eligible, term_explanation.as_deref_mut())?;
    if !constraints.list.is_empty() {
        return cells::spread(demand, &chosen, &constraints, request, term_explanation);
    }
    let own: HashMap<&str, i64> = current_replicas(demand).collect();
    let parties: Vec<_> = chosen
        .iter()
        .map(|one| assign::Candidate {
            cluster: one.cluster,
            allocatable: one.available - own.get(one.cluster.name.as_str()).unwrap_or(&0),
            tier: one.tier,
        })
        .collect();
    let mut clusters = assign(demand, &parties)?;
    if let Some(placement) = &request.binding.placement {
        break_ties(
            demand,
            &parties,
            &placement.spread_constraints,
            &mut clusters,
        );
    }
    Ok(Assignment {
        clusters,
        short: None,
    })
}

/// Returns the current replicas of each cluster.
fn current_replicas(demand: DivisionRequest<'_>) -> impl Iterator<Item = (&str, i64)> {
    let targets = demand.previous.iter();
    targets.map(|target| (target.name.as_str(), i64::from(target.replicas.max(0))))
}

/// The clusters among which replicas are divided or spread.
pub(super) struct SelectedClusters<'a> {
    pub demand: DivisionRequest<'a>,
    pub clusters: Vec<Candidate<'a>>,
    /// The topology spread constraints; empty if replicas are divided instead.
    pub constraints: Constraints,
}

impl<'a> SelectedClusters<'a> {
    /// Selects clusters according to the placement's `spreadConstraints`.
    pub fn new(
        request: &SchedulingRequest<'a>,
        bounds: &Bounds,
        eligible: &[(&'a ClusterView, u32)],
        term_explanation: Option<&mut TermResult>,
    ) -> Result<Self, SelectError> {
        let binding = request.binding;
        let none = Placement::default();
        let placement = binding.placement.as_ref().unwrap_or(&none);
        let demand = DivisionRequest::of(binding, request.fresh);
        let topology = cells::constraints(placement, request.pod, request.defaults);
        let spreads = !topology.list.is_empty() && demand.replicas > 0;
        let uses_capacity = spreads || divides_by_capacity(placement);
        let needs_estimate =
            demand.replicas > 0 && (uses_capacity || !placement.spread_constraints.is_empty());

        let own: HashMap<&str, i64> = current_replicas(demand).collect();
        let own = |cluster: &ClusterView| own.get(cluster.name.as_str()).copied();
        let seen: HashMap<&str, i64> = request.seen.iter().copied().collect();
        let mut estimator = Estimator::new(binding, bounds, request.others);
        let mut estimate = |&(cluster, tier): &(&'a ClusterView, u32)| {
            let had = own(cluster).unwrap_or(0);
            let capacity = if needs_estimate {
                let seen = seen.get(cluster.name.as_str()).copied().unwrap_or(0);
                estimator.additional(cluster, (had, seen), spreads)
            } else {
                UNLIMITED_CAPACITY
            };
            Candidate {
                cluster,
                score: own(cluster).map_or(0, |_| CURRENT_CLUSTER_SCORE),
                available: capacity.saturating_add(had),
                tier,
            }
        };
        let need = if uses_capacity {
            CapacityNeed::Shares(demand.replicas)
        } else {
            CapacityNeed::Copies(demand.replicas)
        };
        let constraints = &placement.spread_constraints;
        let extends = !request.fresh && !constraints.is_empty() && !demand.previous.is_empty();
        let extended = |candidates: &[Candidate<'a>]| {
            let has_workload = |one: &Candidate<'_>| own(one.cluster).is_some();
            extends.then(|| extend(candidates, constraints, need, has_workload))?
        };
        let selected = |clusters| Self {
            demand,
            clusters,
            constraints: if spreads {
                topology
            } else {
                Constraints::default()
            },
        };
        // Most decisions confirm the current clusters, and then need no estimate for the rest of the fleet.
        if extends && term_explanation.is_none() && is_full(demand.previous.len(), constraints) {
            let current = eligible.iter().filter(|one| own(one.0).is_some());
            let current: Vec<_> = current.map(&mut estimate).collect();
            if is_full(current.len(), constraints)
                && let Some(chosen) = extended(&current)
            {
                return Ok(selected(chosen));
            }
        }
        // Prefetch, as in `fleet::prefetch`: the previous decision changed these entries, probably on another CPU.
        if let Some(others) = request.others.filter(|_| needs_estimate) {
            for (name, taken) in others.taken.iter().take(eligible.len()) {
                std::hint::black_box((name.bytes().next(), taken.pods()));
            }
        }
        let candidates: Vec<_> = eligible.iter().map(estimate).collect();
        let chosen = match extended(&candidates) {
            Some(chosen) => Ok(chosen),
            None => select(&candidates, constraints, need),
        };
        if let Some(term_explanation) = term_explanation {
            term_explanation.record_selection(&candidates, chosen.as_deref().unwrap_or_default());
        }
        chosen.map(selected)
    }
}

/// Returns whether a placement divides by dynamic weights, or packs. It is internal.
#[doc(hidden)]
pub fn divides_by_capacity(placement: &Placement) -> bool {
    placement
        .replica_scheduling
        .as_ref()
        .is_some_and(|strategy| {
            let dynamic = strategy
                .weight_preference
                .as_ref()
                .is_some_and(|weights| weights.dynamic_weight.is_some());
            let aggregated =
                strategy.replica_division_preference == Some(ReplicaDivisionPreference::Aggregated);
            strategy.replica_scheduling_type != Some(ReplicaSchedulingType::Duplicated)
                && (dynamic || aggregated)
        })
}
