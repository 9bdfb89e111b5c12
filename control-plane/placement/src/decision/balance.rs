//! Whether the pods that run are spread as the constraints want it, and which replicas would have to move.
//!
//! Replicas move between clusters only: which of its nodes a pod is on is for the scheduler of its cluster to say. What it
//! will do is guessed: it takes a replica from where it has most, and adds one where it has fewest. A wrong guess costs one
//! move: whoever acts on this looks at what came of it before the next one.

use std::{
    collections::{BTreeSet, hash_map::DefaultHasher},
    hash::{Hash, Hasher},
};

use evenkeel_shared::binding::TargetCluster;

use super::cells::{Layout, targets};
use crate::{
    cluster_spread::order::Candidate,
    topology_spread::axis::{Axes, Axis},
};

/// How the pods are spread.
#[derive(Clone, Debug, PartialEq)]
pub enum Balance {
    /// There is nothing to keep, or an agent does not tell where all of its pods are.
    Unknown,
    /// As the constraints want it.
    Kept,
    /// Not so.
    Violated(Violation),
}

/// How far pods lie above what their domains may hold: under hard constraints first, then under soft ones.
pub type Excess = (u64, u64);

/// What is wrong with the spread.
#[derive(Clone, Debug, PartialEq)]
pub struct Violation {
    /// How wrong it is.
    pub excess: Excess,
    /// In words.
    pub message: String,
    /// All clusters after a few moves that make it better; `None`: no move is known that does.
    pub better: Option<Vec<TargetCluster>>,
    /// Changes with the cells that there are, and not with what they hold or have free.
    pub cells: u64,
}

/// One constraint with its counts.
struct Tally<'a> {
    axis: &'a Axis,
    /// By cell: its domain, if it counts.
    domain: Vec<Option<usize>>,
    /// By domain; `None`: no cell of it counts.
    counts: Vec<Option<i64>>,
}

impl<'a> Tally<'a> {
    fn new(axes: &Axes, axis: &'a Axis, replicas: &[u64]) -> Self {
        let hard = axis.constraint.hard;
        let kind = if hard { &axes.hard } else { &axes.soft };
        let whole = |cell: usize| {
            let mut others = kind.iter();
            !(hard || axes.need_all_keys) || others.all(|other| other.domains()[cell].is_some())
        };
        let domains = axis.domains().iter().enumerate();
        let domain: Vec<Option<usize>> = domains
            .map(|(cell, domain)| {
                let counts = axis.takes_part[cell] && whole(cell);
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

    /// The most that a domain may hold.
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
                "{} has {most} pods in {}, and {limit} are the most that it may have",
                self.axis.constraint.topology_key,
                self.axis.values()[domain]
            )
        })
    }
}

fn excess(tallies: &[Tally<'_>]) -> Excess {
    let sum = |hard: bool| {
        let of_kind = tallies
            .iter()
            .filter(|tally| tally.axis.constraint.hard == hard);
        of_kind.fold(0, |sum: u64, tally| sum.saturating_add(tally.excess()))
    };
    (sum(true), sum(false))
}

/// Clusters that are alike are tried once, and at most so many that give and that take.
const GIVERS: usize = 32;
const TAKERS: usize = 64;

/// One side of a move: a cluster, and the cell that its scheduler would choose.
#[derive(Clone, Copy)]
struct Side {
    cluster: usize,
    cell: usize,
}

struct Board<'a> {
    layout: &'a Layout,
    tallies: Vec<Tally<'a>>,
    replicas: Vec<u64>,
    /// By cluster: its cells.
    cells: Vec<Vec<usize>>,
    /// By cluster: replicas that it gained. None does both: that would be a move within it.
    gained: Vec<i64>,
}

/// Looks at how the replicas are spread over the chosen clusters, and for up to `few` moves that make it better. `keep`: no
/// cluster gives up its last replica.
pub(super) fn balance(layout: &Layout, chosen: &[Candidate<'_>], few: u64, keep: bool) -> Balance {
    let wish = layout.wish();
    let ground = layout.ground();
    let mut cells = vec![Vec::new(); chosen.len()];
    for (cell, &cluster) in ground.cluster.iter().enumerate() {
        cells[cluster].push(cell);
    }
    let replicas = ground.previous.clone();
    let tallies: Vec<Tally<'_>> = wish
        .axes
        .all()
        .map(|axis| Tally::new(wish.axes, axis, &replicas))
        .collect();
    // Where a cluster is in one domain only, nobody has to tell where in it the pods are.
    let is_known = |(cells, told): (&Vec<usize>, &bool)| {
        let domain = |cell: usize| tallies.iter().map(move |tally| tally.domain[cell]);
        let mut cells = cells.iter();
        *told
            || cells.clone().all(|&cell| replicas[cell] == 0)
            || cells
                .next()
                .is_none_or(|&first| cells.all(|&cell| domain(cell).eq(domain(first))))
    };
    if tallies.is_empty() || !cells.iter().zip(&ground.told).all(is_known) {
        return Balance::Unknown;
    }
    let before = excess(&tallies);
    if before == (0, 0) {
        return Balance::Kept;
    }
    let messages: Vec<String> = tallies.iter().filter_map(Tally::message).collect();
    let mut board = Board {
        gained: vec![0; chosen.len()],
        layout,
        tallies,
        replicas,
        cells,
    };
    let moved = (0..few).take_while(|_| board.step(keep)).count();
    Balance::Violated(Violation {
        excess: before,
        message: messages.join("; "),
        better: (moved > 0).then(|| targets(chosen, &ground.cluster, &board.replicas)),
        cells: fingerprint(layout),
    })
}

impl Board<'_> {
    /// Moves the replica that helps most. Whether one does.
    fn step(&mut self, keep: bool) -> bool {
        let before = excess(&self.tallies);
        if before == (0, 0) {
            return false;
        }
        let (givers, takers) = (self.givers(keep), self.takers());
        let mut best = None;
        for from in &givers {
            self.shift(from.cell, -1);
            for to in takers.iter().filter(|to| to.cluster != from.cluster) {
                self.shift(to.cell, 1);
                let after = excess(&self.tallies);
                self.shift(to.cell, -1);
                // A cluster that has the workload is better than one that has not, and the first than the others.
                let is_new = self.held(to.cluster) == 0;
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

    fn held(&self, cluster: usize) -> u64 {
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

    /// Clusters whose next replica to go is in a domain that has too many.
    fn givers(&self, keep: bool) -> Vec<Side> {
        let mut seen = BTreeSet::new();
        let gives =
            |&cluster: &usize| self.gained[cluster] <= 0 && self.held(cluster) > u64::from(keep);
        (0..self.cells.len())
            .filter(gives)
            .filter_map(|cluster| {
                let cells = self.cells[cluster].iter().copied();
                let cell = cells.rev().max_by_key(|&cell| self.replicas[cell])?;
                Some(Side { cluster, cell })
            })
            .filter(|side| self.tallies.iter().any(|tally| tally.is_above(side.cell)))
            .filter(|side| seen.insert(self.domains(side.cell)))
            .take(GIVERS)
            .collect()
    }

    /// Clusters with room, each with the cell that its next replica comes to.
    fn takers(&self) -> Vec<Side> {
        let wish = self.layout.wish();
        let ground = self.layout.ground();
        let takes = |cell: &usize| self.replicas[*cell] < wish.limit(*cell);
        let mut sides: Vec<Side> = (0..self.cells.len())
            .filter(|&cluster| self.gained[cluster] >= 0)
            .filter_map(|cluster| {
                let cells = self.cells[cluster].iter().copied().filter(takes);
                // Nodes that are there are filled before others come.
                let cell = cells.min_by_key(|&cell| (!ground.there[cell], self.replicas[cell]))?;
                Some(Side { cluster, cell })
            })
            .collect();
        let held = |side: &Side| -> i64 {
            let counts = self
                .tallies
                .iter()
                .filter_map(|tally| tally.counts[tally.domain[side.cell]?]);
            counts.fold(0, i64::saturating_add)
        };
        sides.sort_by_key(|side| (held(side), self.held(side.cluster) == 0));
        let mut seen = BTreeSet::new();
        sides.retain(|side| seen.insert(self.domains(side.cell)));
        sides.truncate(TAKERS);
        sides
    }
}

/// In the order of names: that of the chosen clusters changes with their room.
fn fingerprint(layout: &Layout) -> u64 {
    let mut hasher = DefaultHasher::new();
    let wish = layout.wish();
    wish.replicas.hash(&mut hasher);
    for axis in wish.axes.all() {
        let constraint = &axis.constraint;
        (
            constraint.max_skew,
            constraint.min_domains,
            constraint.hard,
            &constraint.topology_key,
        )
            .hash(&mut hasher);
    }
    for &place in wish.order {
        let place = place as usize;
        let node = &layout.nodes()[place];
        (&node.name, &node.labels).hash(&mut hasher);
        for axis in wish.axes.all() {
            axis.takes_part[place].hash(&mut hasher);
        }
    }
    hasher.finish()
}
