//! Selects among the eligible clusters, by the placement's `spreadConstraints` and within the offers.

use std::{borrow::Cow, collections::HashMap};

use evenkeel_shared::{
    binding::TargetCluster,
    placement::{Placement, ReplicaSchedulingType, SpreadConstraint},
};

use super::{
    SchedulingRequest, cells,
    cells::Constraints,
    choice::{UNLIMITED_CAPACITY, divides_by_capacity},
    explanation::TermResult,
    offers::{Fit, Round},
};
use crate::{
    capacity::estimate::Estimator,
    cluster_spread::{
        clusters::total_capacity,
        extend::{extend, is_full},
        order::{Candidate, CapacityNeed},
        select::{SelectError, select},
    },
    division::assign::DivisionRequest,
    fleet::ClusterView,
};

/// The score of a cluster that already has the workload.
pub(super) const CURRENT_CLUSTER_SCORE: i64 = 100;

/// The clusters among which replicas are divided or spread.
pub(super) struct SelectedClusters<'a> {
    pub demand: DivisionRequest<'a>,
    pub clusters: Vec<Candidate<'a>>,
    /// The topology spread constraints; empty if replicas are divided instead.
    pub constraints: Constraints,
    pub is_divided: bool,
    /// Whether no cluster gets more than it has `available`.
    pub uses_capacity: bool,
    pub violates_min_groups: bool,
    /// Whether the policy asks for a further duplicated copy, which does not fit.
    pub lacks_copy: bool,
}

pub(super) fn shares(targets: &[TargetCluster]) -> HashMap<&str, i64> {
    targets
        .iter()
        .map(|target| (target.name.as_str(), i64::from(target.replicas.max(0))))
        .collect()
}

/// Turns eligible clusters into candidates.
struct Assessor<'a> {
    request: &'a SchedulingRequest<'a>,
    round: Round<'a>,
    estimator: Estimator<'a>,
    /// The binding's shares, which have their capacity, and the replicas that agents have seen.
    had: HashMap<&'a str, i64>,
    seen: HashMap<&'a str, i64>,
    /// `None` if no estimate is needed, and otherwise whether it counts the nodes that an autoscaler would add.
    counts_potential: Option<bool>,
}

impl Assessor<'_> {
    fn assess<'c>(
        &mut self,
        &(cluster, tier): &(&'c ClusterView, u32),
        is_current: bool,
    ) -> Candidate<'c> {
        let name = cluster.name.as_str();
        let had = self.had.get(name).copied().unwrap_or(0);
        let capacity = self
            .counts_potential
            .map_or(UNLIMITED_CAPACITY, |potential| {
                let seen = self.seen.get(name).copied().unwrap_or(0);
                self.estimator.additional(cluster, (had, seen), potential)
            });
        Candidate {
            cluster,
            score: i64::from(is_current) * CURRENT_CLUSTER_SCORE
                + self.round.offers.of(name).score(CURRENT_CLUSTER_SCORE),
            available: capacity.saturating_add(had).min(self.round.max(name)),
            tier,
        }
    }

    /// Returns whether a cluster may get a copy that is not divided.
    fn holds_copy(&self, one: &Candidate<'_>) -> bool {
        let (binding, name) = (self.request.binding, one.cluster.name.as_str());
        let is_reserved = || {
            self.request
                .others
                .and_then(|others| others.taken.get(name))
                .is_some_and(|taken| taken.pods() > 0)
        };
        match self.round.offers.fit {
            Fit::Ignored => true,
            _ if self.had.contains_key(name) => true,
            _ if !binding.components.is_empty() => {
                self.estimator.holds_components(one.cluster, true)
            }
            _ if one.available >= binding.replicas.into() => true,
            Fit::Part { spares_reserved } => {
                self.round.is_last && one.available > 0 && !(spares_reserved && is_reserved())
            }
            Fit::Whole => false,
        }
    }
}

/// What a selection has to satisfy, and which clusters it keeps.
struct Rules<'a> {
    need: CapacityNeed,
    round: Round<'a>,
    /// The clusters that stay for as long as the constraints and their capacity allow.
    current: HashMap<&'a str, i64>,
    is_fresh: bool,
}

impl Rules<'_> {
    fn is_current(&self, cluster: &ClusterView) -> bool {
        self.current.contains_key(cluster.name.as_str())
    }

    fn extend<'c>(
        &self,
        candidates: &[Candidate<'c>],
        constraints: &[SpreadConstraint],
        need: CapacityNeed,
    ) -> Option<Vec<Candidate<'c>>> {
        (!self.is_fresh && !constraints.is_empty() && !self.current.is_empty()).then(|| {
            extend(candidates, constraints, need, |one| {
                self.is_current(one.cluster)
            })
        })?
    }

    /// Extends the current clusters, unless other ones hold more of the replicas and no closed one has to go for that.
    fn select<'c>(
        &self,
        candidates: &[Candidate<'c>],
        constraints: &[SpreadConstraint],
    ) -> Result<Vec<Candidate<'c>>, SelectError> {
        if let Some(extended) = self.extend(candidates, constraints, self.need) {
            return Ok(extended);
        }
        let is_divisible = self.round.offers.is_divisible;
        let selected = match select(candidates, constraints, self.need) {
            Err(SelectError::TooLittleRoom { room, .. }) if is_divisible && room > 0 => {
                select(candidates, constraints, CapacityNeed::Shares(room))
            }
            other => other,
        };
        let pinned = |all: &[Candidate<'_>]| {
            let is_pinned = |one: &&Candidate<'_>| {
                self.is_current(one.cluster) && self.round.offers.of(&one.cluster.name).is_closed
            };
            all.iter().filter(is_pinned).count()
        };
        let room = match &selected {
            _ if pinned(selected.as_deref().unwrap_or_default()) < pinned(candidates) => 0,
            Ok(chosen) if is_divisible => total_capacity(chosen),
            _ => return selected,
        };
        self.extend(candidates, constraints, CapacityNeed::Shares(room))
            .map_or(selected, Ok)
    }

    /// Selects, and lowers each `minGroups` as far as a lost cluster makes that necessary. Also returns whether it has.
    fn select_or_relax<'c>(
        &self,
        candidates: &[Candidate<'c>],
        constraints: &[SpreadConstraint],
    ) -> Result<(Vec<Candidate<'c>>, bool), SelectError> {
        let error = match self.select(candidates, constraints) {
            Ok(chosen) => return Ok((chosen, false)),
            Err(error) if self.round.offers.lost.is_none() => return Err(error),
            Err(error) => error,
        };
        let (mut lowered, most) = (
            constraints.to_vec(),
            i64::try_from(candidates.len()).unwrap_or(i64::MAX),
        );
        while lowered.iter().any(|one| one.min_groups > Some(1)) {
            for min in lowered.iter_mut().filter_map(|one| one.min_groups.as_mut()) {
                *min = (*min - 1).min(most).max(1);
            }
            if let Ok(chosen) = self.select(candidates, &lowered) {
                return Ok((chosen, true));
            }
        }
        Err(error)
    }
}

impl<'a> SelectedClusters<'a> {
    pub(super) fn new(
        request: &SchedulingRequest<'a>,
        round: Round<'a>,
        eligible: &[(&'a ClusterView, u32)],
        term_explanation: Option<&mut TermResult>,
    ) -> Result<Self, SelectError> {
        let (binding, none) = (request.binding, Placement::default());
        let placement = binding.placement.as_ref().unwrap_or(&none);
        let constraints = &placement.spread_constraints;
        let mut selected = Self::empty(request, round, placement);
        let (replicas, must_fit) = (selected.demand.replicas, round.offers.fit != Fit::Ignored);
        let needs_estimate =
            replicas > 0 && (selected.uses_capacity || must_fit || !constraints.is_empty());
        let mut assessor = Assessor {
            request,
            round,
            estimator: Estimator::new(binding, round.bounds, request.others),
            had: shares(&binding.clusters),
            seen: request.seen.iter().copied().collect(),
            counts_potential: needs_estimate.then_some(
                !selected.constraints.list.is_empty()
                    || (must_fit && !divides_by_capacity(placement)),
            ),
        };
        let mut rules = Rules {
            need: if selected.uses_capacity {
                CapacityNeed::Shares(replicas)
            } else {
                CapacityNeed::Copies(replicas)
            },
            round,
            current: shares(round.previous),
            is_fresh: request.fresh,
        };
        let current: Vec<_> = eligible
            .iter()
            .filter(|one| rules.is_current(one.0))
            .collect();
        // A closed cluster gains nothing, so it is the first to go if the policy does not allow the current clusters together.
        let is_regrouped = current.len() < rules.current.len()
            || is_full(current.len().saturating_sub(1), constraints);
        if is_regrouped && selected.is_divided {
            rules
                .current
                .retain(|name, _| !round.offers.of(name).is_closed);
        } else if term_explanation.is_none() && is_full(current.len(), constraints) {
            // Most decisions confirm the current clusters, and then need no estimate for the rest of the fleet.
            let current: Vec<_> = current
                .into_iter()
                .map(|one| assessor.assess(one, true))
                .collect();
            if let Some(clusters) = rules.extend(&current, constraints, rules.need) {
                return Ok(Self {
                    clusters,
                    ..selected
                });
            }
        }
        // Prefetch, as in `fleet::prefetch`: the previous decision changed these entries, probably on another CPU.
        if let Some(others) = request.others.filter(|_| needs_estimate) {
            for (name, taken) in others.taken.iter().take(eligible.len()) {
                std::hint::black_box((name.bytes().next(), taken.pods()));
            }
        }
        let all: Vec<_> = eligible
            .iter()
            .map(|one| assessor.assess(one, rules.is_current(one.0)))
            .collect();
        let mut fitting = Cow::Borrowed(&all[..]);
        if must_fit && !selected.is_divided {
            fitting.to_mut().retain(|one| assessor.holds_copy(one));
        }
        let chosen = rules.select_or_relax(&fitting, constraints);
        let count = chosen.as_ref().map_or(0, |(chosen, _)| chosen.len());
        if let Some(term_explanation) = term_explanation {
            term_explanation
                .record_selection(&all, chosen.as_ref().map_or(&[], |(chosen, _)| chosen));
        }
        selected.lacks_copy = fitting.len() < all.len()
            && rules
                .select(&all, constraints)
                .is_ok_and(|more| more.len() > count);
        if chosen.is_ok() || !selected.lacks_copy {
            (selected.clusters, selected.violates_min_groups) = chosen?;
        }
        Ok(selected)
    }

    fn empty(request: &SchedulingRequest<'a>, round: Round<'a>, placement: &Placement) -> Self {
        let demand = DivisionRequest {
            previous: round.previous,
            ..DivisionRequest::of(request.binding, request.fresh)
        };
        let topology = cells::constraints(placement, request.pod, request.defaults);
        let spreads = !topology.list.is_empty() && demand.replicas > 0;
        let divides = demand.strategy.is_some_and(|one| {
            one.replica_scheduling_type != Some(ReplicaSchedulingType::Duplicated)
        });
        let is_divided = spreads || (divides && demand.replicas > 0);
        Self {
            demand,
            clusters: Vec::new(),
            constraints: if spreads {
                topology
            } else {
                Constraints::default()
            },
            is_divided,
            uses_capacity: spreads
                || divides_by_capacity(placement)
                || (is_divided && round.offers.fit != Fit::Ignored),
            violates_min_groups: false,
            lacks_copy: false,
        }
    }
}
