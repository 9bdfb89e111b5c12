//! The explanation of a scheduling decision: the outcome for every cluster.
//!
//! The scheduling stages record it on request while they run, so it cannot disagree with the decision.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::binding::TargetCluster;

use crate::{
    candidates::Rejection, cluster_spread::order::Candidate,
    topology_spread::explain::ConstraintReport,
};

/// A record of everything that the scheduler evaluated for one decision.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DecisionExplanation {
    /// The affinity terms that were tried, in order. If one succeeded, it is the last.
    pub terms: Vec<TermResult>,
}

/// The result of trying one affinity term.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TermResult {
    /// The term's name; empty if the placement has no `clusterAffinities`.
    pub name: String,
    /// The reason why the term failed, or `None` if it succeeded.
    pub refusal: Option<String>,
    /// The result for every cluster of the fleet.
    pub clusters: Vec<ClusterResult>,
    /// The state of the topology spread constraints under the planned assignment.
    pub planned: Vec<ConstraintReport>,
    /// The state of the same constraints under the replicas that agents report.
    pub actual: Vec<ConstraintReport>,
}

/// The scheduling result for one cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterResult {
    /// The cluster's name.
    pub cluster: String,
    /// The replicas that the cluster can hold, including its current ones; `None` if capacity was not evaluated.
    pub room: Option<i64>,
    /// Whether the cluster was chosen, or why not.
    pub answer: ClusterOutcome,
}

/// Whether a cluster was chosen, or why not.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterOutcome {
    /// The cluster gets this many replicas; 0 for a resource without replicas.
    Chosen(i32),
    /// The cluster is not eligible.
    Rejected(Rejection),
    /// The cluster is eligible, but the `spreadConstraints` selected others.
    LeftOut,
    /// The cluster is eligible, but has no capacity for a replica.
    Full,
    /// The cluster is eligible, but all replicas were assigned to others.
    Spare,
    /// The cluster is eligible, but the eligible clusters together cannot satisfy the placement.
    TooFew,
}

impl ClusterOutcome {
    /// Returns the message. Except for `Chosen`, it starts with `cluster(s)` and reads correctly for one cluster or many.
    pub fn text(&self) -> String {
        match self {
            Self::Chosen(_) => "chosen".into(),
            Self::Rejected(rejection) => rejection.text(),
            Self::LeftOut => "cluster(s) did not get selected under the policy's spreadConstraints".into(),
            Self::Full => "cluster(s) had insufficient capacity for one replica".into(),
            Self::Spare => "cluster(s) received no replicas because all were assigned to other clusters".into(),
            Self::TooFew => "cluster(s) passed the filters, but the eligible clusters together cannot satisfy the placement".into(),
        }
    }
}

impl TermResult {
    pub(super) fn record_rejection(&mut self, cluster: &str, rejection: &Rejection) {
        self.clusters.push(ClusterResult {
            cluster: cluster.to_owned(),
            room: None,
            answer: ClusterOutcome::Rejected(rejection.clone()),
        });
    }

    /// Records the eligible clusters, and which of them the `spreadConstraints` selected.
    pub(super) fn record_selection(
        &mut self,
        candidates: &[Candidate<'_>],
        chosen: &[Candidate<'_>],
    ) {
        let chosen: BTreeSet<&str> = chosen.iter().map(|one| &*one.cluster.name).collect();
        let result = |candidate: &Candidate<'_>| {
            let available_replicas = (candidate.available < super::choice::UNLIMITED_CAPACITY)
                .then_some(candidate.available);
            ClusterResult {
                cluster: candidate.cluster.name.clone(),
                room: available_replicas,
                answer: match available_replicas {
                    _ if !chosen.contains(&*candidate.cluster.name) => ClusterOutcome::LeftOut,
                    Some(..=0) => ClusterOutcome::Full,
                    _ => ClusterOutcome::Spare,
                },
            }
        };
        self.clusters.extend(candidates.iter().map(result));
    }

    /// Records that the term failed, so that no cluster is chosen.
    pub(super) fn record_failure(&mut self, why: &str) {
        self.refusal = Some(why.to_owned());
        for result in &mut self.clusters {
            if matches!(
                result.answer,
                ClusterOutcome::Spare | ClusterOutcome::LeftOut
            ) {
                result.answer = ClusterOutcome::TooFew;
            }
        }
        self.record_assignment(&[]);
    }

    /// Records the replicas assigned to each cluster.
    pub(super) fn record_assignment(&mut self, targets: &[TargetCluster]) {
        let targets: BTreeMap<&str, i32> = targets
            .iter()
            .map(|target| (target.name.as_str(), target.replicas))
            .collect();
        for result in &mut self.clusters {
            if let Some(&replicas) = targets.get(result.cluster.as_str()) {
                result.answer = ClusterOutcome::Chosen(replicas);
            }
        }
        self.clusters.sort_by(|a, b| a.cluster.cmp(&b.cluster));
    }
}
