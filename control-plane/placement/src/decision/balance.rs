//! Rebalancing: checks whether running pods satisfy the topology spread constraints, and proposes replica moves.
//!
//! Replicas move only between clusters, because the member's scheduler chooses the nodes. This module predicts that a member
//! removes a replica from its fullest cell and adds one to its emptiest. A wrong prediction costs one move, because the
//! caller observes the result of each move before it starts the next.

use std::{
    collections::{BTreeSet, hash_map::DefaultHasher},
    hash::{Hash, Hasher},
};

use evenkeel_shared::binding::TargetCluster;

use super::cells::{CellLayout, replicas_per_cluster};
use crate::{
    cluster_spread::order::Candidate,
    topology_spread::axis::{Axes, Axis},
};

/// The result of checking running pods against their topology spread constraints.
#[derive(Clone, Debug, PartialEq)]
pub enum Balance {
    /// No constraint applies, or an agent has not reported the location of every pod.
    Unknown,
    /// All constraints are satisfied.
    Kept,
    /// At least one constraint is violated.
    Violated(Violation),
}

/// The number of pods above their domains' limits, summed over the hard constraints and over the soft constraints.
pub type Excess = (u64, u64);

/// A violation of topology spread constraints.
#[derive(Clone, Debug, PartialEq)]
pub struct Violation {
    /// The size of the violation.
    pub excess: Excess,
    /// A description of the violation for users.
    pub message: String,
    /// The complete replica assignment after a few moves that reduce the excess, or `None` if no such move was found.
    pub better: Option<Vec<TargetCluster>>,
    /// A hash of the cells, the constraints and the replica count. It ignores the cells' pods and free capacity.
    pub cells: u64,
}

/// One constraint with its pod count per domain.
struct DomainTally<'a> {
    axis: &'a Axis,
    /// The domain of each cell, or `None` if the constraint does not count the cell.
    domain: Vec<Option<usize>>,
    /// The pod count of each domain, or `None` if the constraint counts none of its cells.
    counts: Vec<Option<i64>>,
}

impl<'a> DomainTally<'a> {
    fn new(axes: &Axes, axis: &'a Axis, replicas: &[u64]) -> Self {
        let hard = axis.constraint.hard;
        let kind = if hard { &axes.hard } else { &axes.soft };
        let has_all_keys = |cell: usize| {
            let mut others = kind.iter();
            !(hard || axes.need_all_keys) || others.all(|other| other.domains()[cell].is_some())
        };
        let domains = axis.domains().iter().enumerate();
        let domain: Vec<Option<usize>> = domains
            .map(|(cell, domain)| {
                let counts = axis.takes_part[cell] && has_all_keys(cell);
                domain.filter(|_| counts).map(|domain| domain as usize)
            })
            .collect();
        let mut counts = vec![None; axis.values().len()];
        for (cell, domain) in domain.iter().enumerate() {
            if let Some(domain) = domain {
                let count: &mut i64 = counts[*domain].get_or_insert(0);
                if axis.counts_copies {
                    *count =
                        count.saturating_add(i64::try_from(replicas[cell]).unwrap_or(i64::MAX));
                }
            }
        }
        Self {
            axis,
            domain,
            counts,
        }
    }

    /// Returns the largest pod count that a domain may have.
    fn limit(&self) -> i64 {
        let constraint = &self.axis.constraint;
        let domains = self.counts.iter().flatten().count();
        let is_enough = i64::try_from(domains).is_ok_and(|count| count >= constraint.min_domains);
        let least = self.counts.iter().flatten().min().copied().unwrap_or(0);
        let least = if is_enough || !constraint.hard {
            least
        } else {
            0
        };
        least.saturating_add(constraint.max_skew)
    }

    fn excess(&self) -> u64 {
        let limit = self.limit();
        let above = self
            .counts
            .iter()
            .flatten()
            .map(|count| (count - limit).max(0));
        above.fold(0, |sum: u64, more| sum.saturating_add(more.unsigned_abs()))
    }

    fn add(&mut self, cell: usize, more: i64) {
        let count = self.domain[cell].and_then(|domain| self.counts[domain].as_mut());
        if let Some(count) = count.filter(|_| self.axis.counts_copies) {
            *count += more;
        }
    }

    fn is_above(&self, cell: usize) -> bool {
        let count = self.domain[cell].and_then(|domain| self.counts[domain]);
        count.is_some_and(|count| count > self.limit())
    }

    fn message(&self) -> Option<String> {
        let (domain, most) = self
            .counts
            .iter()
            .enumerate()
            .filter_map(|(domain, count)| Some((domain, (*count)?)))
            .max_by_key(|&(domain, count)| (count, std::cmp::Reverse(domain)))?;
        let limit = self.limit();
        (most > limit).then(|| {
            format!(
                "topology domain {}={} has {most} pods, but the topology spread constraint allows at most {limit}",
                self.axis.constraint.topology_key,
                self.axis.values()[domain]
            )
        })
    }
}

fn excess(tallies: &[DomainTally<'_>]) -> Excess {
    let sum = |hard: bool| {
        let of_kind = tallies
            .iter()
            .filter(|tally| tally.axis.constraint.hard == hard);
        of_kind.fold(0, |sum: u64, tally| sum.saturating_add(tally.excess()))
    };
    (sum(true), sum(false))
}

/// Limits on the source and target clusters tried per move. Clusters whose cells are in the same domains count once.
const MAX_SOURCES: usize = 32;
const MAX_TARGETS: usize = 64;

/// The source or target of a move: a cluster, and the cell that its scheduler is predicted to choose.
#[derive(Clone, Copy)]
struct MoveEndpoint {
    cluster: usize,
    cell: usize,
}

struct MoveSearch<'a> {
    layout: &'a CellLayout,
    tallies: Vec<DomainTally<'a>>,
    replicas: Vec<u64>,
    /// The cells of each cluster.
    cells: Vec<Vec<usize>>,
    /// The net replicas gained by each cluster. No cluster both gains and loses, which would be a move within the cluster.
    gained: Vec<i64>,
}

/// Checks the spread of replicas over the selected clusters, and searches for up to `max_moves` moves that improve it. If
/// `keep_last_replica` is set, no cluster gives up its last replica.
pub(super) fn balance(
    layout: &CellLayout,
    chosen: &[Candidate<'_>],
    max_moves: u64,
    keep_last_replica: bool,
) -> Balance {
    let spread_request = layout.wish();
    let cell_table = layout.ground();
    let mut cells = vec![Vec::new(); chosen.len()];
    for (cell, &cluster) in cell_table.cluster.iter().enumerate() {
        cells[cluster].push(cell);
    }
    let replicas = cell_table.previous.clone();
    let tallies: Vec<DomainTally<'_>> = spread_request
        .axes
        .all()
        .map(|axis| DomainTally::new(spread_request.axes, axis, &replicas))
        .collect();
    // Pod locations are not needed for a cluster that has no replicas, or whose cells are all in the same domains.
    let is_known = |(cells, is_reported): (&Vec<usize>, &bool)| {
        let domain = |cell: usize| tallies.iter().map(move |tally| tally.domain[cell]);
        let mut cells = cells.iter();
        *is_reported
            || cells.clone().all(|&cell| replicas[cell] == 0)
            || cells
                .next()
                .is_none_or(|&first| cells.all(|&cell| domain(cell).eq(domain(first))))
    };
    if tallies.is_empty() || !cells.iter().zip(&cell_table.told).all(is_known) {
        return Balance::Unknown;
    }
    let before = excess(&tallies);
    if before == (0, 0) {
        return Balance::Kept;
    }
    let messages: Vec<String> = tallies.iter().filter_map(DomainTally::message).collect();
    let mut search = MoveSearch {
        gained: vec![0; chosen.len()],
        layout,
        tallies,
        replicas,
        cells,
    };
    let moved = (0..max_moves)
        .take_while(|_| search.make_best_move(keep_last_replica))
        .count();
    Balance::Violated(Violation {
        excess: before,
        message: messages.join("; "),
        better: (moved > 0)
            .then(|| replicas_per_cluster(chosen, &cell_table.cluster, &search.replicas)),
        cells: fingerprint(layout),
    })
}

impl MoveSearch<'_> {
    /// Makes the move that reduces the excess most. Returns whether there was one.
    fn make_best_move(&mut self, keep_last_replica: bool) -> bool {
        let before = excess(&self.tallies);
        if before == (0, 0) {
            return false;
        }
        let (sources, destinations) = (self.sources(keep_last_replica), self.destinations());
        let mut best = None;
        for from in &sources {
            self.shift(from.cell, -1);
            for to in destinations.iter().filter(|to| to.cluster != from.cluster) {
                self.shift(to.cell, 1);
                let after = excess(&self.tallies);
                self.shift(to.cell, -1);
                // On a tie, prefer a cluster that already has the workload, then the first one found.
                let is_new = self.replicas_in(to.cluster) == 0;
                if after < before && best.is_none_or(|(least, _, _)| (after, is_new) < least) {
                    best = Some(((after, is_new), *from, *to));
                }
            }
            self.shift(from.cell, 1);
        }
        let Some((_, from, to)) = best else {
            return false;
        };
        for (side, more) in [(from, -1), (to, 1)] {
            self.shift(side.cell, more);
            self.replicas[side.cell] = self.replicas[side.cell].saturating_add_signed(more);
            self.gained[side.cluster] += more;
        }
        true
    }

    fn shift(&mut self, cell: usize, more: i64) {
        for tally in &mut self.tallies {
            tally.add(cell, more);
        }
    }

    fn replicas_in(&self, cluster: usize) -> u64 {
        self.cells[cluster]
            .iter()
            .map(|&cell| self.replicas[cell])
            .sum()
    }

    fn domains(&self, cell: usize) -> Vec<Option<usize>> {
        self.tallies
            .iter()
            .map(|tally| tally.domain[cell])
            .collect()
    }

    /// Returns the clusters whose next replica to be removed is in a domain above its limit.
    fn sources(&self, keep_last_replica: bool) -> Vec<MoveEndpoint> {
        let mut seen = BTreeSet::new();
        let gives = |&cluster: &usize| {
            self.gained[cluster] <= 0 && self.replicas_in(cluster) > u64::from(keep_last_replica)
        };
        (0..self.cells.len())
            .filter(gives)
            .filter_map(|cluster| {
                let cells = self.cells[cluster].iter().copied();
                let cell = cells.rev().max_by_key(|&cell| self.replicas[cell])?;
                Some(MoveEndpoint { cluster, cell })
            })
            .filter(|side| self.tallies.iter().any(|tally| tally.is_above(side.cell)))
            .filter(|side| seen.insert(self.domains(side.cell)))
            .take(MAX_SOURCES)
            .collect()
    }

    /// Returns the clusters with free capacity, each with the cell that its next replica is predicted to run in.
    fn destinations(&self) -> Vec<MoveEndpoint> {
        let spread_request = self.layout.wish();
        let cell_table = self.layout.ground();
        let takes = |cell: &usize| self.replicas[*cell] < spread_request.limit(*cell);
        let mut sides: Vec<MoveEndpoint> = (0..self.cells.len())
            .filter(|&cluster| self.gained[cluster] >= 0)
            .filter_map(|cluster| {
                let cells = self.cells[cluster].iter().copied().filter(takes);
                // Existing nodes are filled before an autoscaler adds new ones.
                let cell =
                    cells.min_by_key(|&cell| (!cell_table.there[cell], self.replicas[cell]))?;
                Some(MoveEndpoint { cluster, cell })
            })
            .collect();
        let held = |side: &MoveEndpoint| -> i64 {
            let counts = self
                .tallies
                .iter()
                .filter_map(|tally| tally.counts[tally.domain[side.cell]?]);
            counts.fold(0, i64::saturating_add)
        };
        sides.sort_by_key(|side| (held(side), self.replicas_in(side.cluster) == 0));
        let mut seen = BTreeSet::new();
        sides.retain(|side| seen.insert(self.domains(side.cell)));
        sides.truncate(MAX_TARGETS);
        sides
    }
}

/// Computes [`Violation::cells`]. Cells are hashed in name order, because the order of clusters changes with their capacity.
fn fingerprint(layout: &CellLayout) -> u64 {
    let mut hasher = DefaultHasher::new();
    let spread_request = layout.wish();
    spread_request.replicas.hash(&mut hasher);
    for axis in spread_request.axes.all() {
        let constraint = &axis.constraint;
        (
            constraint.max_skew,
            constraint.min_domains,
            constraint.hard,
            &constraint.topology_key,
        )
            .hash(&mut hasher);
    }
    for &cell in spread_request.order {
        let cell = cell as usize;
        let node = &layout.nodes()[cell];
        (&node.name, &node.labels).hash(&mut hasher);
        for axis in spread_request.axes.all() {
            axis.takes_part[cell].hash(&mut hasher);
        }
    }
    hasher.finish()
}
