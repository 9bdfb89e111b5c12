//! Finds the largest valid placement within some offers.

use std::borrow::{Borrow, Cow};

use evenkeel_shared::{binding::TargetCluster, placement::Placement, well_known};

use super::{
    AffinityTerm, Decision, FilterCounts, SchedulingRequest, WaitReason,
    choice::{Bounded, choose_within, placed},
    explanation::{DecisionExplanation, TermResult},
    names,
    offers::{Limit, Offers, Round, Shortfall, Solution},
    reason, remaining_clusters, terms_to_try,
};
use crate::{
    candidates::{Workload, candidates, no_fit_message},
    capacity::estimate::Bounds,
    fleet::ClusterView,
};

/// The result of one affinity term.
struct Attempt {
    solution: Solution,
    explanation: Option<TermResult>,
}

impl Attempt {
    fn unplaced(&self) -> i64 {
        self.solution.shortfall.map_or(0, |short| short.replicas)
    }

    /// Returns the key by which the best attempt is the least. A term that has clusters names the cause of a failure, because only that
    /// one is retried when capacity is freed.
    fn rank(&self) -> (i64, bool) {
        let limit = self.solution.shortfall.map(|short| short.limit);
        (
            self.unplaced(),
            matches!(limit, Some(Limit::MinGroups | Limit::Skew) if self.unplaced() == 0)
                || limit == Some(Limit::NoCluster),
        )
    }
}

/// Schedules a binding within offers.
///
/// 1. If scheduling is postponed or suspended, or the binding names another scheduler, the current clusters are kept.
/// 2. Affinity terms are tried in order, starting with the one in use (or the first, when rescheduling from scratch) and
///    wrapping round. The first term wins whose eligible clusters satisfy the `spreadConstraints` and have capacity for the replicas.
/// 3. Replicas are duplicated, divided or spread ([`super::choice`]).
/// 4. If no term succeeds, the current clusters are kept, so that a running workload is never left without a cluster.
/// 5. In every case, a cluster that is deleted or being deleted is dropped.
///
/// Last resorts get only the replicas that no term takes without them. A part of the
/// replicas is placed only if it is no smaller than the current placement, or if a topology spread limits it.
pub fn solve(
    request: SchedulingRequest<'_>,
    bounds: &Bounds,
    offers: &Offers,
    fleet: &[impl Borrow<ClusterView>],
) -> Solution {
    if let Some((reason, message)) = postponement(&request) {
        let mut solution = failure(&request, Limit::Postponed, message);
        (solution.decision.reason, solution.decision.clusters) =
            (reason, remaining_clusters(request.binding, fleet));
        return solution;
    }
    let current = &request.binding.clusters;
    let mut attempts = try_terms(
        &request,
        Round {
            bounds,
            offers,
            is_last: false,
            previous: current,
        },
        fleet,
    );
    if let Some(best) = attempts
        .last()
        .filter(|best| best.unplaced() > 0 && offers.has_last_resorts())
    {
        let Decision {
            clusters,
            affinity_name,
            ..
        } = &best.solution.decision;
        let round = Round {
            bounds,
            offers,
            is_last: true,
            previous: if clusters.is_empty() {
                current
            } else {
                clusters
            },
        };
        let again = try_terms(
            &SchedulingRequest {
                affinity_in_use: affinity_name,
                ..request
            },
            round,
            fleet,
        );
        if again
            .last()
            .is_some_and(|other| other.unplaced() < best.unplaced())
        {
            attempts = again;
        }
    }
    let terms = attempts.iter_mut().filter_map(|one| one.explanation.take());
    let mut account = DecisionExplanation {
        terms: terms.collect(),
    };
    let mut solution = attempts.pop().map_or_else(
        || failure(&request, Limit::NoCluster, String::new()),
        |best| best.solution,
    );
    let mut failed = account.terms.len().saturating_sub(1);
    if let Some(short) = solution
        .shortfall
        .as_mut()
        .filter(|short| short.replicas > 0)
    {
        let (decision, kept) = (
            &mut solution.decision,
            remaining_clusters(request.binding, fleet),
        );
        if decision.clusters.is_empty()
            || (short.limit != Limit::Skew && placed(&decision.clusters) < placed(&kept))
        {
            decision.message += if kept.is_empty() {
                ""
            } else {
                " The previous placement is kept."
            };
            (decision.clusters, short.replicas, failed) = (kept, i64::MAX, account.terms.len());
            request
                .affinity_in_use
                .clone_into(&mut decision.affinity_name);
        } else if short.limit == Limit::Capacity {
            decision.message = format!("{} {}", decision.placement(), decision.message);
        }
    }
    for (index, term) in account.terms.iter_mut().enumerate() {
        match term.refusal.take() {
            why if index < failed => term.record_failure(&why.unwrap_or_default()),
            _ => term.record_assignment(&solution.decision.clusters),
        }
    }
    solution.decision.account = request.accounted.then(|| Box::new(account));
    solution
}

fn postponement(request: &SchedulingRequest<'_>) -> Option<(&'static str, String)> {
    let binding = request.binding;
    if binding
        .suspension
        .as_ref()
        .is_some_and(|suspension| suspension.scheduling == Some(true))
    {
        return Some((reason::SUSPENDED, "scheduling is suspended".into()));
    }
    if !matches!(
        binding.scheduler_name.as_str(),
        "" | well_known::DEFAULT_SCHEDULER
    ) {
        let name = &binding.scheduler_name;
        return Some((
            reason::SUSPENDED,
            format!("scheduling is left to the scheduler {name:?} (spec.schedulerName)"),
        ));
    }
    let WaitReason { reason, why } = request.held_back?;
    Some((reason, format!("{why}; nothing new was placed")))
}

fn failure(request: &SchedulingRequest<'_>, limit: Limit, message: String) -> Solution {
    let decision = Decision {
        clusters: Vec::new(),
        scheduled: false,
        reason: if limit == Limit::NoCluster {
            reason::NO_CLUSTER_FIT
        } else {
            reason::UNSCHEDULABLE
        },
        message,
        affinity_name: request.affinity_in_use.to_owned(),
        tally: FilterCounts::default(),
        account: None,
    };
    Solution {
        decision,
        shortfall: Some(Shortfall {
            limit,
            replicas: i64::MAX,
        }),
        is_capped: false,
    }
}

/// Tries the affinity terms until one takes the whole workload. The best attempt comes last.
fn try_terms(
    request: &SchedulingRequest<'_>,
    round: Round<'_>,
    fleet: &[impl Borrow<ClusterView>],
) -> Vec<Attempt> {
    let (none, mut previous) = (Placement::default(), Cow::Borrowed(round.previous));
    let placement = request.binding.placement.as_ref().unwrap_or(&none);
    if !round.offers.by_cluster.is_empty() {
        previous
            .to_mut()
            .retain_mut(|TargetCluster { name, replicas, .. }| {
                *replicas = round
                    .max(name)
                    .try_into()
                    .map_or(*replicas, |max| (*replicas).min(max));
                round.max(name) > 0
            });
    }
    let (round, mut attempts) = (
        Round {
            previous: &previous,
            ..round
        },
        Vec::new(),
    );
    for term in terms_to_try(placement, request.affinity_in_use, request.fresh) {
        let attempt = try_term(request, round, (placement, &term), fleet);
        let is_done = attempt.rank() == (0, false);
        attempts.push(attempt);
        if is_done {
            break;
        }
    }
    // Among equals the first term wins, unless all have failed.
    let key = |index: &usize| {
        let attempt = &attempts[*index];
        (
            attempt.rank(),
            if attempt.unplaced() == i64::MAX {
                usize::MAX - index
            } else {
                *index
            },
        )
    };
    if let Some(best) = (0..attempts.len()).min_by_key(key) {
        attempts[best..].rotate_left(1);
    }
    attempts
}

fn try_term(
    request: &SchedulingRequest<'_>,
    round: Round<'_>,
    (placement, term): (&Placement, &AffinityTerm<'_>),
    fleet: &[impl Borrow<ClusterView>],
) -> Attempt {
    let binding = request.binding;
    let leaving: Vec<_> = binding
        .graceful_eviction_tasks
        .iter()
        .map(|task| task.from_cluster.clone())
        .collect();
    let workload = Workload {
        api_version: &binding.resource.api_version,
        kind: &binding.resource.kind,
        current: &names(&binding.clusters),
        leaving: &leaving,
        others: request.others,
    };
    let mut explanation = request.accounted.then(|| TermResult {
        name: term.name.to_owned(),
        ..TermResult::default()
    });
    let offered = fleet
        .iter()
        .map(Borrow::borrow)
        .filter(|cluster: &&ClusterView| round.max(&cluster.name) > 0);
    let (fit, rejected) = candidates(
        workload,
        &term.tiers,
        &placement.cluster_tolerations,
        offered,
        |cluster, rejection| {
            if let Some(explanation) = &mut explanation {
                explanation.record_rejection(&cluster.name, rejection);
            }
        },
    );
    let mut solution = if fit.is_empty() && rejected.is_empty() && !fleet.is_empty() {
        failure(
            request,
            Limit::NoCluster,
            format!("0/{} clusters are available.", fleet.len()),
        )
    } else if fit.is_empty() {
        failure(request, Limit::NoCluster, no_fit_message(&rejected))
    } else {
        match choose_within(request, round, &fit, explanation.as_mut()) {
            Ok(choice) => describe(choice, term.name, round.offers),
            Err(error) => failure(request, error.limit(), error.to_string()),
        }
    };
    solution.decision.tally = FilterCounts {
        fit: fit.len(),
        rejected,
    };
    if let Some(explanation) = &mut explanation {
        explanation.refusal = Some(solution.decision.message.clone());
    }
    Attempt {
        solution,
        explanation,
    }
}

fn describe(
    Bounded {
        assignment,
        shortfall,
        is_capped,
    }: Bounded,
    term: &str,
    offers: &Offers,
) -> Solution {
    let mut decision = Decision {
        clusters: assignment.clusters,
        scheduled: shortfall.is_none(),
        reason: if shortfall.is_none() {
            reason::SUCCESS
        } else {
            reason::UNSCHEDULABLE
        },
        message: String::new(),
        affinity_name: term.to_owned(),
        tally: FilterCounts::default(),
        account: None,
    };
    let (placement, lost) = (
        decision.placement(),
        offers.lost.as_deref().unwrap_or_default(),
    );
    let skew = "The maxSkew of topologySpreadConstraints";
    decision.message = match (
        assignment.short,
        shortfall.map(|short| (short.limit, short.replicas)),
    ) {
        (Some(short), _) => short.to_string(),
        (None, None) => placement,
        (None, Some((Limit::MinGroups, _))) => {
            format!("{placement} The minGroups of spreadConstraints is violated without {lost}.")
        }
        (None, Some((Limit::Skew, 0))) => format!("{placement} {skew} is violated without {lost}."),
        (None, Some((Limit::Skew, held))) => format!(
            "{placement} {skew} gives way to the replicas of {lost}, and blocks {held} more."
        ),
        (None, Some((Limit::Closed, _))) => {
            format!(
                "{placement} No replicas are added there because of taints or APIs, and no other cluster takes them."
            )
        }
        (None, Some((_, 0))) => {
            format!("{placement} No further cluster takes it: insufficient capacity.")
        }
        (None, Some((_, count))) if lost.is_empty() => {
            format!("{count} more do not fit: insufficient capacity.")
        }
        (None, Some((_, count))) => {
            format!("{count} more do not fit without {lost}: insufficient capacity.")
        }
    };
    Solution {
        decision,
        shortfall,
        is_capped,
    }
}
