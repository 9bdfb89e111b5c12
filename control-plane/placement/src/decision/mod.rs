//! Which clusters get a workload, and how many replicas each.
//!
//! - [`choice`]: among the clusters that may get it: groups, then division or spread
//! - [`cells`]: topology spread constraints over clusters; [`cell_capacity`]: the cells that these have
//! - [`balance`]: how the pods that run are spread over them
//! - [`eligible_nodes`]: which of a cluster's nodes the pods may be on
//! - [`outcome`]: what it comes to, in words; [`explanation`]: how it came about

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

/// Something that the policy names is not there yet.
#[derive(Clone, Copy, Debug)]
pub struct Wait<'a> {
    /// For the Scheduled condition, in CamelCase.
    pub reason: &'static str,
    /// In words.
    pub why: &'a str,
}

/// What is asked for.
#[derive(Clone, Copy, Debug)]
pub struct Asked<'a> {
    /// The binding.
    pub binding: &'a ResourceBindingSpec,
    /// The affinity term that its clusters were chosen by.
    pub affinity_in_use: &'a str,
    /// Somebody asked for a decision from scratch.
    pub fresh: bool,
    /// Replicas by cluster that their agents have seen, and so counted in what they report of their room.
    pub seen: &'a [(&'a str, i64)],
    /// By cluster: the cells that its pods are in, as agents report them.
    pub held: Held<'a>,
    /// Its pods; `None` for what has none.
    pub pod: Option<&'a Pod>,
    /// The constraints of workloads that have none.
    pub defaults: &'a Defaults,
    /// What other workloads hold; `None`: it is alone.
    pub others: Option<&'a reservations::Others>,
    /// Why nothing new may be placed yet.
    pub held_back: Option<Wait<'a>>,
    /// Somebody wants to know how it comes about.
    pub accounted: bool,
}

impl<'a> Asked<'a> {
    /// A binding by itself, which was never decided on.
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

/// Places a binding.
///
/// 1. What waits for something, is suspended, or is another scheduler's: the clusters stay as they are.
/// 2. Affinity terms are tried in order, from the one in use on (all of them when a decision from scratch is asked for);
///    the first that does counts: it has candidates, in the groups that are asked for, with room for all replicas.
/// 3. Replicas are copied, divided or spread ([`choice`]).
/// 4. Nothing does: the clusters stay as they are. A running workload is never left without one.
/// 5. A cluster that is gone or going is dropped in every case: nothing runs there any more.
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
            format!("scheduling is left to {:?}", binding.scheduler_name),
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
        message = format!("{message} The last placement stays.");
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

/// How the pods of a binding are spread over the clusters that it may be in, and up to `few` moves that make it better.
/// Constraints that nobody gave for this workload are not looked at.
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

/// The clusters of a binding that are still there.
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

/// One choice of clusters: those of an affinity first, then those of its overflow terms. No affinity takes all.
struct Term<'a> {
    name: &'a str,
    tiers: Vec<Option<&'a ClusterAffinity>>,
}

/// The affinity terms to try, in order: from the one in use on, or all of them when that one is unknown.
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
