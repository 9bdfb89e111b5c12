//! What a caller allows the scheduler to do in each cluster, and what a solution lacks.
//!
//! With the default offers, the scheduler decides as Karmada's does.

use std::collections::BTreeMap;

use evenkeel_shared::binding::TargetCluster;

use super::Decision;
use crate::capacity::estimate::Bounds;

/// What one cluster may get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The most replicas. With 0 the cluster is not chosen, and any other bound applies only to divided replicas.
    pub max: i64,
    /// The same bound for the replicas that find no other cluster.
    pub last_resort: i64,
    /// Whether the cluster could not be chosen again. Lack of capacity then does not deselect it, and a topology spread ignores it.
    pub is_closed: bool,
    pub rank: Rank,
    pub standing: Standing,
}

/// Orders the clusters if the spread constraints allow only some.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rank {
    /// It comes before every other cluster, also one that has the workload.
    Preferred,
    #[default]
    Open,
    /// It comes after every open cluster, unless it has the workload and that one does not.
    LastResort,
}

/// Breaks ties between clusters of one rank while a move is undone. An earlier field outweighs the later ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The workload was leaving the cluster, and may stay.
    pub is_returning: bool,
    /// The cluster had the workload before the move, and is no replacement.
    pub is_original: bool,
    pub is_serving: bool,
}

impl Offer {
    /// Returns what the offer adds to a cluster's score. Groups of clusters are compared by their mean score, as in Karmada, so the
    /// order has to be a number. `locality` is the score for having the workload.
    pub(super) fn score(self, locality: i64) -> i64 {
        let of_rank = match self.rank {
            Rank::Preferred => locality * 2,
            Rank::Open => 0,
            Rank::LastResort => -locality / 2,
        };
        let Standing {
            is_returning,
            is_original,
            is_serving,
        } = self.standing;
        let digits = [is_returning, is_original, is_serving];
        of_rank
            + digits
                .into_iter()
                .fold(0, |higher, digit| higher * 2 + i64::from(digit))
    }
}

impl Default for Offer {
    fn default() -> Self {
        Self {
            max: i64::MAX,
            last_resort: i64::MAX,
            is_closed: false,
            rank: Rank::Open,
            standing: Standing::default(),
        }
    }
}

/// Whether a policy that does not divide by capacity may give a cluster more than fits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fit {
    #[default]
    Ignored,
    /// A cluster gets only the replicas that fit, and a duplicated copy only as a whole.
    Whole,
    /// As a last resort, a duplicated copy also goes where some of its replicas fit. With `spares_reserved`, that is only where the pods
    /// of other workloads have their nodes.
    Part { spares_reserved: bool },
}

/// The offers for one workload.
#[derive(Clone, Debug, Default)]
pub struct Offers {
    /// The offers that differ from the default.
    pub by_cluster: BTreeMap<String, Offer>,
    pub fit: Fit,
    /// Whether as many replicas are placed as fit, if not all do.
    pub is_divisible: bool,
    /// The names of the clusters that the workload has lost. `minGroups` is then lowered as far as needed.
    pub lost: Option<String>,
    /// While a cluster is lost, the replicas that the policy's strict topology spread does not hold back.
    pub displaced: i64,
}

impl Offers {
    /// Returns the offer of a cluster, to be changed.
    pub fn entry(&mut self, cluster: &str) -> &mut Offer {
        self.by_cluster.entry(cluster.to_owned()).or_default()
    }

    pub(super) fn of(&self, cluster: &str) -> Offer {
        self.by_cluster.get(cluster).copied().unwrap_or_default()
    }

    pub(super) fn has_last_resorts(&self) -> bool {
        matches!(self.fit, Fit::Part { .. })
            || self
                .by_cluster
                .values()
                .any(|offer| offer.last_resort > offer.max)
    }
}

/// What keeps a solution from satisfying the policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// Scheduling is suspended, or waits for another object.
    Postponed,
    NoCluster,
    MinGroups,
    Skew,
    Capacity,
    /// Only closed clusters could take the replicas.
    Closed,
}

/// What a solution lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortfall {
    pub limit: Limit,
    /// The replicas that have no cluster, or `i64::MAX` if the current clusters are only kept. It is 0 if all are placed, and a
    /// constraint is violated or a further duplicated copy is lacking.
    pub replicas: i64,
}

/// The largest valid placement within some offers.
#[derive(Clone, Debug)]
pub struct Solution {
    pub decision: Decision,
    pub shortfall: Option<Shortfall>,
    /// Whether static weights give a cluster more than it has got.
    pub is_capped: bool,
}

/// One of the two rounds of a solution. The second adds the last resorts to what the first has placed.
#[derive(Clone, Copy)]
pub(super) struct Round<'a> {
    pub bounds: &'a Bounds,
    pub offers: &'a Offers,
    pub is_last: bool,
    /// The division to start from, within the offers.
    pub previous: &'a [TargetCluster],
}

impl Round<'_> {
    pub(super) fn max(&self, cluster: &str) -> i64 {
        let offer = self.offers.of(cluster);
        if self.is_last {
            offer.last_resort.max(offer.max)
        } else {
            offer.max
        }
    }
}
