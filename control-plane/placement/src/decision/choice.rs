//! Assigns replicas to the clusters that are selected among the eligible ones.

use evenkeel_shared::{
    binding::TargetCluster,
    placement::{Placement, ReplicaDivisionPreference, ReplicaSchedulingType},
};

use super::{
    SchedulingRequest,
    cells::{self, UnplacedReplicas},
    explanation::TermResult,
    offers::{Limit, Round, Shortfall},
    selection::{SelectedClusters, shares},
    ties::break_ties,
};
use crate::{
    cluster_spread::{order::Candidate, select::SelectError},
    division::assign::{self, DivisionError, DivisionRequest, assign},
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
    #[error("insufficient capacity: no eligible cluster holds all pods of the job.")]
    NoClusterHoldsAll,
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

/// The capacity value that stands for "unlimited".
pub(super) const UNLIMITED_CAPACITY: i64 = i32::MAX as i64;

/// An assignment within some offers.
pub(super) struct Bounded {
    pub assignment: Assignment,
    pub shortfall: Option<Shortfall>,
    /// See [`super::offers::Solution::is_capped`].
    pub is_capped: bool,
}

impl Bounded {
    fn of(mut clusters: Vec<TargetCluster>) -> Self {
        clusters.sort_by(|a, b| a.name.cmp(&b.name));
        Self {
            assignment: Assignment {
                clusters,
                short: None,
            },
            shortfall: None,
            is_capped: false,
        }
    }

    fn lacking(self, limit: Limit, replicas: i64) -> Self {
        Self {
            shortfall: Some(Shortfall { limit, replicas }),
            ..self
        }
    }
}

impl AssignmentError {
    pub(super) fn limit(&self) -> Limit {
        match self {
            Self::Groups(SelectError::TooLittleRoom { .. })
            | Self::Division(_)
            | Self::NoClusterHoldsAll => Limit::Capacity,
            Self::Groups(_) => Limit::MinGroups,
            Self::Spread(_) => Limit::Skew,
        }
    }
}

pub(super) fn placed(targets: &[TargetCluster]) -> i64 {
    targets
        .iter()
        .map(|target| i64::from(target.replicas))
        .sum()
}

fn not_enough(available: i64) -> AssignmentError {
    DivisionError::NotEnough {
        context: "",
        available,
    }
    .into()
}

/// Selects among the eligible clusters, each given with its overflow tier, and assigns replicas. Running replicas stay in their
/// clusters as long as those are eligible and the constraints are satisfied.
pub(super) fn choose_within(
    request: &SchedulingRequest<'_>,
    round: Round<'_>,
    eligible: &[(&ClusterView, u32)],
    mut term_explanation: Option<&mut TermResult>,
) -> Result<Bounded, AssignmentError> {
    if super::whole::applies(request) {
        let clusters = super::whole::choose(request, round, eligible, term_explanation);
        if clusters.is_empty() {
            return Err(AssignmentError::NoClusterHoldsAll);
        }
        return Ok(Bounded::of(clusters));
    }
    let selected =
        SelectedClusters::new(request, round, eligible, term_explanation.as_deref_mut())?;
    if selected.clusters.is_empty() && selected.lacks_copy {
        return Err(not_enough(0));
    }
    let choice = if selected.constraints.list.is_empty() {
        divide(request, round, &selected)?
    } else {
        spread(request, round, &selected, term_explanation)?
    };
    Ok(match choice.shortfall {
        None if selected.violates_min_groups => choice.lacking(Limit::MinGroups, 0),
        None if selected.lacks_copy => choice.lacking(Limit::Capacity, 0),
        _ => choice,
    })
}

/// Divides by the policy's strategy. A cluster that would exceed its bound gets just that, and the others divide the rest.
fn divide(
    request: &SchedulingRequest<'_>,
    round: Round<'_>,
    selected: &SelectedClusters<'_>,
) -> Result<Bounded, AssignmentError> {
    let (mut demand, own) = (selected.demand, shares(selected.demand.previous));
    let constraints = request
        .binding
        .placement
        .as_ref()
        .map_or(&[][..], |one| &one.spread_constraints);
    let bound = |one: &Candidate<'_>| match (selected.is_divided, selected.uses_capacity) {
        (true, true) => one.available,
        (true, false) => round.max(&one.cluster.name),
        (false, _) => i64::MAX,
    };
    let room = selected
        .clusters
        .iter()
        .map(bound)
        .fold(0, i64::saturating_add);
    let unplaced = demand.replicas - demand.replicas.min(room);
    if unplaced > 0 && (room == 0 || !round.offers.is_divisible) {
        let kept = selected
            .clusters
            .iter()
            .filter_map(|one| own.get(one.cluster.name.as_str()));
        return Err(not_enough(if demand.fresh {
            room
        } else {
            (room - kept.sum::<i64>()).max(0)
        }));
    }
    demand.replicas -= unplaced;
    let (mut open, mut capped) = (selected.clusters.clone(), Vec::new());
    let rest = loop {
        let party =
            |one: &Candidate<'_>| one.available - own.get(one.cluster.name.as_str()).unwrap_or(&0);
        let parties: Vec<_> = (open.iter())
            .map(|one| assign::Candidate {
                cluster: one.cluster,
                allocatable: party(one),
                tier: one.tier,
            })
            .collect();
        let mut clusters = assign(demand, &parties)?;
        break_ties(demand, &parties, constraints, &mut clusters);
        let (given, before) = (shares(&clusters), open.len());
        for one in open.extract_if(.., |one| {
            given.get(one.cluster.name.as_str()) > Some(&bound(one))
        }) {
            demand.replicas -= bound(&one);
            capped.push(assign::target(&one.cluster.name, bound(&one)));
        }
        if open.len() == before {
            break clusters;
        }
    };
    let is_capped = !capped.is_empty();
    capped.retain(|one| one.replicas > 0);
    let choice = Bounded {
        is_capped,
        ..Bounded::of([rest, capped].concat())
    };
    let is_closed = |one: &Candidate<'_>| round.offers.of(&one.cluster.name).is_closed;
    Ok(match unplaced {
        0 => choice,
        _ if selected.clusters.iter().all(is_closed) => choice.lacking(Limit::Closed, unplaced),
        _ => choice.lacking(Limit::Capacity, unplaced),
    })
}

/// Spreads over the cells of the open clusters what the closed ones do not keep.
fn spread(
    request: &SchedulingRequest<'_>,
    round: Round<'_>,
    selected: &SelectedClusters<'_>,
    term_explanation: Option<&mut TermResult>,
) -> Result<Bounded, AssignmentError> {
    let (wanted, mut open) = (selected.demand.replicas, selected.clusters.clone());
    let closed: Vec<_> = open
        .extract_if(.., |one| round.offers.of(&one.cluster.name).is_closed)
        .collect();
    let is_kept =
        |target: &&TargetCluster| closed.iter().any(|one| one.cluster.name == target.name);
    let kept: Vec<_> = round.previous.iter().filter(is_kept).cloned().collect();
    let within = |replicas: i64, constraints, term_explanation| {
        let demand = DivisionRequest {
            replicas: replicas - placed(&kept),
            ..selected.demand
        };
        match cells::spread(demand, &open, constraints, request, term_explanation) {
            Ok(Assignment { clusters, short }) => {
                (Bounded::of([clusters, kept.clone()].concat()), short)
            }
            Err(AssignmentError::Spread(short)) => (Bounded::of(kept.clone()), Some(short)),
            Err(_) => (Bounded::of(kept.clone()), None),
        }
    };
    match wanted - placed(&kept) {
        ..=0 => return Ok(Bounded::of(kept)),
        unplaced if open.is_empty() => {
            return Ok(Bounded::of(kept).lacking(Limit::Closed, unplaced));
        }
        _ => {}
    }
    let (mut strict, short) = within(wanted, &selected.constraints, term_explanation);
    let Some(short) = short else {
        return Ok(strict);
    };
    let held = placed(&strict.assignment.clusters);
    let displaced = round
        .offers
        .lost
        .as_ref()
        .map_or(0, |_| round.offers.displaced.min(wanted));
    if held < displaced {
        let mut soft = selected.constraints.clone();
        let of_policy = (request.binding.placement.as_ref())
            .map_or(0, |one| one.topology_spread_constraints.len());
        for constraint in &mut soft.list[..of_policy] {
            (constraint.when_unsatisfiable, constraint.min_domains) =
                ("ScheduleAnyway".to_owned(), None);
        }
        let (relaxed, short) = within(displaced, &soft, None);
        let more = placed(&relaxed.assignment.clusters);
        if more > held {
            return Ok(relaxed.lacking(
                if short.is_some() {
                    Limit::Capacity
                } else {
                    Limit::Skew
                },
                wanted - more,
            ));
        }
    }
    if held == 0 {
        return Err(AssignmentError::Spread(short));
    }
    strict.assignment.short = Some(UnplacedReplicas {
        replicas: wanted.unsigned_abs(),
        ..short
    });
    Ok(strict.lacking(Limit::Skew, wanted - held))
}

/// Returns whether a placement divides by dynamic weights, or packs.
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
