//! Candidate clusters and their order of preference.

use std::cmp::Reverse;

use crate::fleet::ClusterView;

/// A cluster that passed all filters.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The cluster.
    pub cluster: &'a ClusterView,
    /// The cluster's score, which ignores capacity. A cluster that already has the workload scores higher.
    pub score: i64,
    /// The replicas that the cluster can hold: its available capacity plus its current replicas of this workload.
    pub available: i64,
    /// The overflow tier: 0 if the cluster matches the affinity itself, 1 and up for the `overflowAffinities`.
    pub tier: u32,
}

/// Sorts candidates by preference: lowest tier, then highest score, then most capacity, then name.
pub(crate) fn sort(candidates: &mut [Candidate<'_>]) {
    // The input is usually sorted by name already, so the first sort takes one pass. The second sort is stable.
    candidates.sort_unstable_by(|a, b| a.cluster.name.cmp(&b.cluster.name));
    candidates.sort_by_key(|one| (one.tier, Reverse(one.score), Reverse(one.available)));
}

/// The capacity that the selected clusters need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CapacityNeed {
    /// Each cluster gets this many replicas. The count affects the ranking of groups but excludes no cluster.
    Copies(i64),
    /// The clusters together must have capacity for this many replicas.
    Shares(i64),
}

/// The allowed range for a number of groups or clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The value of `minGroups`.
    pub min: usize,
    /// The value of `maxGroups`, or `usize::MAX` for no limit.
    pub max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            min: 1,
            max: usize::MAX,
        }
    }
}
