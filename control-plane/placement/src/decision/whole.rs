//! Chooses one cluster for a job that cannot be divided, under a policy that would divide it.

use std::cmp::Reverse;

use evenkeel_shared::{binding::TargetCluster, placement::ReplicaSchedulingType};

use super::{
    SchedulingRequest, cells, explanation::TermResult, offers::Round,
    selection::CURRENT_CLUSTER_SCORE,
};
use crate::{
    capacity::estimate::Estimator,
    cluster_spread::order::Candidate,
    division::assign::{static_weight, target},
    fleet::ClusterView,
};

/// Returns whether a request is for such a job, and its policy does not duplicate it.
pub(super) fn applies(request: &SchedulingRequest<'_>) -> bool {
    let Some(placement) = &request.binding.placement else {
        return false;
    };
    let divides = placement
        .replica_scheduling
        .as_ref()
        .is_some_and(|strategy| {
            strategy.replica_scheduling_type != Some(ReplicaSchedulingType::Duplicated)
        });
    let spreads = || {
        let constraints = cells::constraints(placement, request.pod, request.defaults);
        !constraints.list.is_empty()
    };
    request.is_whole && (divides || spreads())
}

/// Returns the static weight of each cluster. As in a division, all count alike if none has a weight.
fn weights(request: &SchedulingRequest<'_>, eligible: &[(&ClusterView, u32)]) -> Vec<i64> {
    let placement = request.binding.placement.as_ref();
    let strategy = placement.and_then(|placement| placement.replica_scheduling.as_ref());
    let weights: Vec<i64> = eligible
        .iter()
        .map(|(cluster, _)| {
            let weight = strategy.and_then(|strategy| static_weight(strategy, cluster));
            weight.unwrap_or(0)
        })
        .collect();
    if weights.iter().all(|weight| *weight == 0) {
        return vec![1; eligible.len()];
    }
    weights
}

/// Returns the clusters that have the job and may keep it, or else the best one in which all its pods fit.
pub(super) fn choose(
    request: &SchedulingRequest<'_>,
    round: Round<'_>,
    eligible: &[(&ClusterView, u32)],
    term_explanation: Option<&mut TermResult>,
) -> Vec<TargetCluster> {
    let binding = request.binding;
    let replicas = i64::from(binding.replicas);
    let is_current = |name: &str| round.previous.iter().any(|target| target.name == name);
    let mut open = Vec::new();
    for (&(cluster, tier), weight) in eligible.iter().zip(weights(request, eligible)) {
        let offer = round.offers.of(&cluster.name);
        if weight > 0 && round.max(&cluster.name) > 0 {
            let candidate = Candidate {
                cluster,
                score: offer.score(CURRENT_CLUSTER_SCORE),
                available: replicas,
                tier,
            };
            open.push((candidate, weight));
        }
    }
    open.sort_by_key(|(candidate, weight)| {
        (Reverse(candidate.score), candidate.tier, Reverse(*weight))
    });
    let mut open: Vec<_> = open.into_iter().map(|(candidate, _)| candidate).collect();

    // A move would start the job anew, so not even a rescheduling moves it.
    let mut chosen = open.clone();
    chosen.retain(|candidate| is_current(&candidate.cluster.name));
    if chosen.is_empty() {
        let mut estimator = Estimator::new(binding, round.bounds, request.others);
        // Filling one cluster after the other keeps capacity free for large jobs. Nodes that exist go before those that an autoscaler may add.
        let best = [false, true].into_iter().find_map(|counts_potential| {
            open.iter()
                .find(|candidate| estimator.holds_all(candidate.cluster, counts_potential))
        });
        chosen.extend(best.copied());
    }
    if let Some(term_explanation) = term_explanation {
        let mut estimator = Estimator::new(binding, round.bounds, request.others);
        for candidate in &mut open {
            if !is_current(&candidate.cluster.name) && !estimator.holds_all(candidate.cluster, true)
            {
                candidate.available = 0;
            }
        }
        // No `spreadConstraints` leave any of them out.
        term_explanation.record_selection(&open, &open);
    }
    chosen
        .iter()
        .map(|candidate| target(&candidate.cluster.name, replicas))
        .collect()
}
