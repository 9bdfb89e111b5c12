//! The scheduler's entry point: decides which clusters get a workload, and how many replicas each.
//!
//! - [`choice`]: selection among the eligible clusters, then replica division or topology spread
//! - [`cells`]: topology spread constraints across clusters; [`cell_capacity`]: the cells of those clusters
//! - [`balance`]: checks the spread of running pods and proposes moves
//! - [`eligible_nodes`]: the nodes of a cluster that the pods can run on
//! - [`outcome`]: the decision and its messages; [`explanation`]: the outcome for every cluster

pub mod balance;
pub mod cell_capacity;
pub mod cells;
pub mod choice;
pub mod eligible_nodes;
pub mod explanation;
pub mod outcome;

use std::{borrow::Borrow, collections::HashSet};

use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    placement::{ClusterAffinity, ClusterAffinityTerm, Placement},
    well_known,
};

pub use self::outcome::{Decision, Tally, reason};
use self::{
    balance::Balance,
    cell_capacity::Held,
    cells::{Layout, Pod},
    choice::{Choice, Chosen, choose},
    explanation::Account,
};
use crate::{
    candidates::{Workload, candidates, explain},
    fleet::ClusterView,
    reservations,
    topology_spread::defaults::{Defaults, NONE},
};

/// A reason to postpone scheduling: an object that the policy refers to does not exist yet.
#[derive(Clone, Copy, Debug)]
pub struct Wait<'a> {
    /// The CamelCase reason for the Scheduled condition.
    pub reason: &'static str,
    /// The message for the Scheduled condition.
    pub why: &'a str,
}

/// The input for scheduling one binding.
#[derive(Clone, Copy, Debug)]
pub struct Asked<'a> {
    /// The spec of the binding to schedule.
    pub binding: &'a ResourceBindingSpec,
    /// The name of the affinity term that the current clusters were chosen by.
    pub affinity_in_use: &'a str,
    /// Whether rescheduling from scratch was requested, ignoring the current assignment.
    pub fresh: bool,
    /// The replicas that each cluster's agent has observed, and therefore includes in its resource summary.
    pub seen: &'a [(&'a str, i64)],
    /// The cells that the workload's pods run in, by cluster, as agents report them.
    pub held: Held<'a>,
    /// The workload's pod template; `None` for a resource without pods.
    pub pod: Option<&'a Pod>,
    /// The default topology spread constraints, for workloads that have none.
    pub defaults: &'a Defaults,
    /// The reservations and affinity groups of other workloads; `None` to ignore them.
    pub others: Option<&'a reservations::Others>,
    /// The reason, if any, why scheduling must be postponed.
    pub held_back: Option<Wait<'a>>,
    /// Whether to record a [`DecisionExplanation`].
    pub accounted: bool,
}

impl<'a> Asked<'a> {
    /// Creates a request for a binding alone, without scheduling history, reports or other workloads.
    pub fn of(binding: &'a ResourceBindingSpec) -> Self {
        Self {
            binding,
            affinity_in_use: "",
            fresh: false,
            seen: &[],
            held: &[],
            pod: None,
            defaults: &NONE,
            others: None,
            held_back: None,
            accounted: false,
        }
    }
}

/// Schedules a binding.
///
/// 1. If scheduling is postponed or suspended, or the binding names another scheduler, the current clusters are kept.
/// 2. Affinity terms are tried in order, starting with the one in use (or the first, when rescheduling from scratch). The
///    first term wins whose eligible clusters satisfy the `spreadConstraints` and have capacity for the replicas.
/// 3. Replicas are duplicated, divided or spread ([`choice`]).
/// 4. If no term succeeds, the current clusters are kept, so that a running workload is never left without a cluster.
/// 5. In every case, a cluster that is deleted or being deleted is dropped.
pub fn decide(asked: Asked<'_>, fleet: &[impl Borrow<ClusterView>]) -> Decision {
    let Asked {
        binding,
        affinity_in_use,
        held_back,
        ..
    } = asked;
    let standing = standing(binding, fleet);
    let stay = |reason, message| Decision {
        clusters: standing.clone(),
        scheduled: false,
        reason,
        message,
        affinity_name: affinity_in_use.to_owned(),
        tally: Tally::default(),
        account: None,
    };
    let default_placement = Placement::default();
    let placement = binding.placement.as_ref().unwrap_or(&default_placement);

    if binding
        .suspension
        .as_ref()
        .is_some_and(|suspension| suspension.scheduling == Some(true))
    {
        return stay(reason::SUSPENDED, "scheduling is suspended".into());
    }
    if !matches!(
        binding.scheduler_name.as_str(),
        "" | well_known::DEFAULT_SCHEDULER
    ) {
        return stay(
            reason::SUSPENDED,
            format!(
                "scheduling is left to the scheduler {:?} (spec.schedulerName)",
                binding.scheduler_name
            ),
        );
    }
    if let Some(Wait { reason, why }) = held_back {
        return stay(reason, format!("{why}; nothing new was placed"));
    }

    let current = names(&binding.clusters);
    let leaving = binding
        .graceful_eviction_tasks
        .iter()
        .map(|task| task.from_cluster.clone())
        .collect::<Vec<_>>();
    let workload = Workload {
        api_version: &binding.resource.api_version,
        kind: &binding.resource.kind,
        current: &current,
        leaving: &leaving,
        others: asked.others,
    };

    let mut account = asked.accounted.then(Box::<Account>::default);
    let mut reason = reason::NO_CLUSTER_FIT;
    let mut message = String::new();
    let mut tally = Tally::default();
    for term in terms(placement, affinity_in_use, asked.fresh) {
        let mut told = account.as_mut().map(|account| account.begin(term.name));
        let (fit, rejected) = candidates(
            workload,
            &term.tiers,
            &placement.cluster_tolerations,
            fleet.iter().map(Borrow::borrow),
            |cluster, rejection| {
                if let Some(told) = &mut told {
                    told.reject(&cluster.name, rejection);
                }
            },
        );
        tally = Tally {
            fit: fit.len(),
            rejected,
        };
        if fit.is_empty() {
            reason = reason::NO_CLUSTER_FIT;
            message = explain(&tally.rejected);
        } else {
            match choose(&asked, &fit, told.as_deref_mut()) {
                Ok(choice) => {
                    if let Some(told) = told {
                        told.assign(&choice.clusters);
                    }
                    return done(choice, term.name, tally, account);
                }
                Err(refusal) => {
                    reason = reason::UNSCHEDULABLE;
                    message = refusal.to_string();
                }
            }
        }
        if let Some(told) = told {
            told.refuse(&message);
        }
    }
    if !standing.is_empty() {
        message = format!("{message} The previous placement is kept.");
    }
    Decision {
        tally,
        account,
        ..stay(reason, message)
    }
}

fn done(choice: Choice, term: &str, tally: Tally, account: Option<Box<Account>>) -> Decision {
    let scheduled = choice.short.is_none();
    let mut decision = Decision {
        clusters: choice.clusters,
        scheduled,
        reason: if scheduled {
            reason::SUCCESS
        } else {
            reason::UNSCHEDULABLE
        },
        message: String::new(),
        affinity_name: term.to_owned(),
        tally,
        account,
    };
    decision.message = match choice.short {
        None => decision.placement(),
        Some(short) => short.to_string(),
    };
    decision
}

/// Checks the topology spread of a binding's running pods over its eligible clusters, and proposes up to `max_moves` moves
/// that improve it. Default constraints are not checked.
pub fn balance(asked: Asked<'_>, fleet: &[impl Borrow<ClusterView>], few: u64) -> Balance {
    let binding = asked.binding;
    let Some(placement) = &binding.placement else {
        return Balance::Unknown;
    };
    let current = names(&binding.clusters);
    let workload = Workload {
        api_version: &binding.resource.api_version,
        kind: &binding.resource.kind,
        current: &current,
        leaving: &[],
        others: asked.others,
    };
    let Some(term) = terms(placement, asked.affinity_in_use, false)
        .into_iter()
        .next()
    else {
        return Balance::Unknown;
    };
    let fleet = fleet.iter().map(Borrow::borrow);
    let tolerations = &placement.cluster_tolerations;
    let (fit, _) = candidates(workload, &term.tiers, tolerations, fleet, |_, _| {});
    let Ok(chosen) = Chosen::new(&asked, &fit, None) else {
        return Balance::Unknown;
    };
    let is_there = |target: &TargetCluster| {
        let mut clusters = chosen.clusters.iter();
        clusters.any(|one| one.cluster.name == target.name)
    };
    if chosen.constraints.by_default || !binding.clusters.iter().all(is_there) {
        return Balance::Unknown;
    }
    let layout = Layout::new(chosen.demand, &chosen.clusters, &chosen.constraints, &asked);
    let keep = !placement.spread_constraints.is_empty();
    balance::balance(&layout, &chosen.clusters, few, keep)
}

/// Returns the binding's target clusters that still exist and are not being deleted, sorted by name.
pub fn standing(
    binding: &ResourceBindingSpec,
    fleet: &[impl Borrow<ClusterView>],
) -> Vec<TargetCluster> {
    if binding.clusters.is_empty() {
        return Vec::new();
    }
    let there = fleet
        .iter()
        .map(Borrow::borrow)
        .filter(|cluster| !cluster.terminating)
        .map(|cluster| cluster.name.as_str())
        .collect::<HashSet<_>>();
    let mut standing = binding
        .clusters
        .iter()
        .filter(|target| there.contains(target.name.as_str()))
        .cloned()
        .collect::<Vec<_>>();
    standing.sort_by(|a, b| a.name.cmp(&b.name));
    standing
}

/// An affinity term with its tiers: its own affinity, then its `overflowAffinities`. A `None` tier matches all clusters.
struct Term<'a> {
    name: &'a str,
    tiers: Vec<Option<&'a ClusterAffinity>>,
}

/// Returns the affinity terms to try: from the one in use onward, or all if that one is unknown or `fresh` is set.
fn terms<'a>(placement: &'a Placement, in_use: &str, fresh: bool) -> Vec<Term<'a>> {
    if placement.cluster_affinities.is_empty() {
        return vec![Term {
            name: "",
            tiers: vec![placement.cluster_affinity.as_ref()],
        }];
    }
    let in_use = |term: &ClusterAffinityTerm| !fresh && term.affinity_name == in_use;
    let from = placement.cluster_affinities.iter().position(in_use);
    placement.cluster_affinities[from.unwrap_or_default()..]
        .iter()
        .map(|term| Term {
            name: &term.affinity_name,
            tiers: std::iter::once(&term.affinity)
                .chain(term.overflow_affinities.iter().map(|term| &term.affinity))
                .map(Some)
                .collect(),
        })
        .collect()
}

fn names(clusters: &[TargetCluster]) -> Vec<String> {
    clusters.iter().map(|target| target.name.clone()).collect()
}
