//! The scheduler's entry point: decides which clusters get a workload, and how many replicas each.
//!
//! - `solve`: tries the affinity terms, within the `offers` that the caller makes for each cluster
//! - `selection`: selection among the eligible clusters; [`choice`]: replica division or topology spread
//! - `whole`: the one cluster of a job that cannot be divided
//! - `ties`: which of several selected clusters of equal weight get a replica
//! - [`cells`]: topology spread constraints across clusters; [`cell_capacity`]: the cells of those clusters
//! - `cluster_limits`: topology spread in clusters that admit fewer replicas than their nodes would
//! - [`balance`]: checks the spread of running pods and proposes moves
//! - [`eligible_nodes`]: the nodes of a cluster that the pods can run on
//! - [`outcome`]: the decision and its messages; [`explanation`]: the outcome for every cluster

pub mod balance;
pub(crate) mod cell_capacity;
pub mod cells;
pub mod choice;
mod cluster_limits;
pub(crate) mod eligible_nodes;
pub mod explanation;
pub mod offers;
pub mod outcome;
mod selection;
mod solve;
mod ties;
mod whole;

use std::{borrow::Borrow, collections::HashSet};

use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    placement::{ClusterAffinity, ClusterAffinityTerm, Placement},
};

pub use self::outcome::{Decision, FilterCounts, reason};
pub use self::solve::solve;
use self::{
    balance::Balance,
    cell_capacity::ReportedPods,
    cells::{CellLayout, PodTemplateInfo},
    offers::{Offers, Round},
    selection::SelectedClusters,
};
use crate::{
    candidates::{Workload, candidates},
    capacity::estimate::Bounds,
    fleet::ClusterView,
    reservations,
    topology_spread::defaults::{Defaults, NONE},
};

/// A reason to postpone scheduling: an object that the policy refers to does not exist yet.
#[derive(Clone, Copy, Debug)]
pub struct WaitReason<'a> {
    /// The CamelCase reason for the Scheduled condition.
    pub reason: &'static str,
    /// The message for the Scheduled condition.
    pub why: &'a str,
}

/// The input for scheduling one binding.
#[derive(Clone, Copy, Debug)]
pub struct SchedulingRequest<'a> {
    /// The spec of the binding to schedule.
    pub binding: &'a ResourceBindingSpec,
    /// The name of the affinity term that the current clusters were chosen by.
    pub affinity_in_use: &'a str,
    /// Whether rescheduling from scratch was requested, ignoring the current assignment.
    pub fresh: bool,
    /// The replicas that each cluster's agent has observed, and therefore includes in its resource summary.
    pub seen: &'a [(&'a str, i64)],
    /// The cells that the workload's pods run in, by cluster, as agents report them.
    pub held: ReportedPods<'a>,
    /// The workload's pod template; `None` for a resource without pods.
    pub pod: Option<&'a PodTemplateInfo>,
    /// Whether it is a job that only works with all its pods in one cluster.
    pub is_whole: bool,
    /// The default topology spread constraints, for workloads that have none.
    pub defaults: &'a Defaults,
    /// The reservations and affinity groups of other workloads; `None` to ignore them.
    pub others: Option<&'a reservations::OtherWorkloads>,
    /// The reason, if any, why scheduling must be postponed.
    pub held_back: Option<WaitReason<'a>>,
    /// Whether to record a [`explanation::DecisionExplanation`].
    pub accounted: bool,
}

impl<'a> SchedulingRequest<'a> {
    /// Creates a request for a binding alone, without scheduling history, reports or other workloads.
    pub fn of(binding: &'a ResourceBindingSpec) -> Self {
        Self {
            binding,
            affinity_in_use: "",
            fresh: false,
            seen: &[],
            held: &[],
            pod: None,
            is_whole: false,
            defaults: &NONE,
            others: None,
            held_back: None,
            accounted: false,
        }
    }
}

/// Checks the topology spread of a binding's running pods over its eligible clusters, and proposes up to `max_moves` moves
/// that improve it. Default constraints are not checked.
pub fn balance(
    request: SchedulingRequest<'_>,
    bounds: &Bounds,
    fleet: &[impl Borrow<ClusterView>],
    max_moves: u64,
) -> Balance {
    let binding = request.binding;
    let Some(placement) = &binding.placement else {
        return Balance::Unknown;
    };
    let current = names(&binding.clusters);
    let workload = Workload {
        api_version: &binding.resource.api_version,
        kind: &binding.resource.kind,
        current: &current,
        leaving: &[],
        others: request.others,
    };
    let Some(term) = terms_to_try(placement, request.affinity_in_use, false)
        .into_iter()
        .next()
    else {
        return Balance::Unknown;
    };
    let fleet = fleet.iter().map(Borrow::borrow);
    let tolerations = &placement.cluster_tolerations;
    let (fit, _) = candidates(workload, &term.tiers, tolerations, fleet, |_, _| {});
    let round = Round {
        bounds,
        offers: &Offers::default(),
        is_last: false,
        previous: &binding.clusters,
    };
    let Ok(chosen) = SelectedClusters::new(&request, round, &fit, None) else {
        return Balance::Unknown;
    };
    let is_selected = |target: &TargetCluster| {
        let mut clusters = chosen.clusters.iter();
        clusters.any(|one| one.cluster.name == target.name)
    };
    if chosen.constraints.by_default || !binding.clusters.iter().all(is_selected) {
        return Balance::Unknown;
    }
    let layout = CellLayout::new(
        chosen.demand,
        &chosen.clusters,
        &chosen.constraints,
        &request,
    );
    // Rebalancing starts the new replicas first, and `Directly` forbids that order for a whole copy.
    let is_direct = (binding.failover.iter().flat_map(|all| &all.cluster))
        .any(|one| one.purge_mode == Some(evenkeel_shared::policy::PurgeMode::Directly));
    let keep_last_replica = is_direct || !placement.spread_constraints.is_empty();
    balance::balance(&layout, &chosen.clusters, max_moves, keep_last_replica)
}

/// Returns the binding's target clusters that still exist and are not being deleted, sorted by name.
pub fn remaining_clusters(
    binding: &ResourceBindingSpec,
    fleet: &[impl Borrow<ClusterView>],
) -> Vec<TargetCluster> {
    if binding.clusters.is_empty() {
        return Vec::new();
    }
    let existing = fleet
        .iter()
        .map(Borrow::borrow)
        .filter(|cluster| !cluster.terminating)
        .map(|cluster| cluster.name.as_str())
        .collect::<HashSet<_>>();
    let mut remaining_clusters = binding
        .clusters
        .iter()
        .filter(|target| existing.contains(target.name.as_str()))
        .cloned()
        .collect::<Vec<_>>();
    remaining_clusters.sort_by(|a, b| a.name.cmp(&b.name));
    remaining_clusters
}

/// An affinity term with its tiers: its own affinity, then its `overflowAffinities`. A `None` tier matches all clusters.
struct AffinityTerm<'a> {
    name: &'a str,
    tiers: Vec<Option<&'a ClusterAffinity>>,
}

/// Returns the affinity terms to try: from the one in use round to the one before it, or from the first if `fresh` is set.
fn terms_to_try<'a>(placement: &'a Placement, in_use: &str, fresh: bool) -> Vec<AffinityTerm<'a>> {
    if placement.cluster_affinities.is_empty() {
        return vec![AffinityTerm {
            name: "",
            tiers: vec![placement.cluster_affinity.as_ref()],
        }];
    }
    let in_use = |term: &ClusterAffinityTerm| !fresh && term.affinity_name == in_use;
    let from = placement.cluster_affinities.iter().position(in_use);
    let (earlier, later) = placement
        .cluster_affinities
        .split_at(from.unwrap_or_default());
    (later.iter().chain(earlier))
        .map(|term| AffinityTerm {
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
