//! Selects among the eligible clusters and assigns replicas to them.

use std::collections::HashMap;

use evenkeel_shared::{
    binding::TargetCluster,
    placement::{Placement, ReplicaDivisionPreference, ReplicaSchedulingType},
};

use super::{
    Asked, cells,
    cells::{Constraints, NoPlace},
    eligible_nodes::Reach,
    explanation::Term,
};
use crate::{
    cluster_spread::{
        extend::extend,
        order::{Candidate, Need},
        select::{SelectError, select},
    },
    division::{
        assign,
        assign::{Demand, DivisionError, assign},
    },
    fleet::ClusterView,
};

/// The reason why the eligible clusters cannot satisfy a placement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The `spreadConstraints` cannot be satisfied.
    #[error("{0}.")]
    Groups(#[from] SelectError),
    /// The replicas cannot be divided.
    #[error("{0}")]
    Division(#[from] DivisionError),
    /// No replica can be placed under the topology spread constraints.
    #[error("{0}")]
    Spread(NoPlace),
}

/// An assignment of replicas to clusters.
#[derive(Clone, Debug, PartialEq)]
pub struct Choice {
    /// The target clusters, sorted by name.
    pub clusters: Vec<TargetCluster>,
    /// The replicas that could not be placed, if any, and why.
    pub short: Option<NoPlace>,
}

/// The score of a cluster that already has the workload.
const HERE: i64 = 100;

/// The capacity value that stands for "unlimited".
pub(super) const ANY: i64 = i32::MAX as i64;

/// Selects among the eligible clusters, each given with its overflow tier, and assigns replicas.
///
/// Running replicas stay in their clusters as long as those are eligible and the constraints are satisfied. The reasoning is
/// recorded in `term_explanation`, if that is given.
pub fn choose(
    asked: &Asked<'_>,
    fit: &[(&ClusterView, u32)],
    mut told: Option<&mut Term>,
) -> Result<Choice, Refusal> {
    let Chosen {
        demand,
        clusters: chosen,
        constraints,
    } = Chosen::new(asked, fit, told.as_deref_mut())?;
    if !constraints.list.is_empty() {
        return cells::spread(demand, &chosen, &constraints, asked, told);
    }
    let own: HashMap<&str, i64> = own(demand).collect();
    let parties: Vec<_> = chosen
        .iter()
        .map(|one| assign::Candidate {
            cluster: one.cluster,
            allocatable: one.available - own.get(one.cluster.name.as_str()).unwrap_or(&0),
            tier: one.tier,
        })
        .collect();
    Ok(Choice {
        clusters: assign(demand, &parties)?,
        short: None,
    })
}

/// Returns the current replicas of each cluster.
fn own(demand: Demand<'_>) -> impl Iterator<Item = (&str, i64)> {
    let targets = demand.previous.iter();
    targets.map(|target| (target.name.as_str(), i64::from(target.replicas.max(0))))
}

/// The clusters among which replicas are divided or spread.
pub(super) struct Chosen<'a> {
    pub demand: Demand<'a>,
    pub clusters: Vec<Candidate<'a>>,
    /// The topology spread constraints; empty if replicas are divided instead.
    pub constraints: Constraints,
}

impl<'a> Chosen<'a> {
    /// Selects clusters according to the placement's `spreadConstraints`.
    pub fn new(
        asked: &Asked<'a>,
        fit: &[(&'a ClusterView, u32)],
        told: Option<&mut Term>,
    ) -> Result<Self, SelectError> {
        let binding = asked.binding;
        let none = Placement::default();
        let placement = binding.placement.as_ref().unwrap_or(&none);
        let demand = Demand::of(binding, asked.fresh);
        let topology = cells::constraints(placement, asked.pod, asked.defaults);
        let spreads = !topology.list.is_empty() && demand.replicas > 0;
        let by_room = spreads || divides_by_room(placement);
        let counts = demand.replicas > 0 && (by_room || !placement.spread_constraints.is_empty());

        let own: HashMap<&str, i64> = own(demand).collect();
        let own = |cluster: &ClusterView| own.get(cluster.name.as_str()).copied();
        let seen: HashMap<&str, i64> = asked.seen.iter().copied().collect();
        // Prefetch, as in `fleet::prefetch`: the previous decision changed these entries, probably on another CPU.
        if let Some(others) = asked.others.filter(|_| counts) {
            for (name, taken) in others.taken.iter().take(fit.len()) {
                std::hint::black_box((name.bytes().next(), taken.pods()));
            }
        }
        let mut reach = Reach::new(binding.replica_requirements.as_ref());
        // Available capacity is the reported capacity minus the replicas, of this or other workloads, that the report does not
        // include yet. With topology spread, it also includes nodes that an autoscaler would add.
        let mut room = |cluster: &ClusterView| {
            if !counts {
                return ANY;
            }
            let name = cluster.name.as_str();
            let taken = asked.others.and_then(|others| others.taken.get(name));
            let room = reach.room(cluster, taken);
            let unreported = asked.others.and_then(|others| others.unreported.get(name));
            let seen = seen.get(name).copied().unwrap_or(0) - unreported.copied().unwrap_or(0);
            let fresh = (room - (own(cluster).unwrap_or(0) - seen).max(0)).max(0);
            let topology = cluster.topology.as_ref().filter(|_| spreads);
            fresh.saturating_add(topology.map_or(0, |topology| topology.potential()))
        };
        let candidates: Vec<Candidate<'_>> = fit
            .iter()
            .map(|&(cluster, tier)| Candidate {
                cluster,
                score: own(cluster).map_or(0, |_| HERE),
                available: room(cluster).saturating_add(own(cluster).unwrap_or(0)),
                tier,
            })
            .collect();
        let need = if by_room {
            Need::Shares(demand.replicas)
        } else {
            Need::Copies(demand.replicas)
        };
        let constraints = &placement.spread_constraints;
        let holds = |one: &Candidate<'_>| own(one.cluster).is_some();
        let standing = if asked.fresh || constraints.is_empty() || demand.previous.is_empty() {
            None
        } else {
            extend(&candidates, constraints, need, holds)
        };
        let chosen = match standing {
            Some(chosen) => Ok(chosen),
            None => select(&candidates, constraints, need),
        };
        if let Some(told) = told {
            told.choose(&candidates, chosen.as_deref().unwrap_or_default());
        }
        Ok(Self {
            demand,
            clusters: chosen?,
            constraints: if spreads {
                topology
            } else {
                Constraints::default()
            },
        })
    }
}

fn divides_by_room(placement: &Placement) -> bool {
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
