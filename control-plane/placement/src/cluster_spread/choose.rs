//! Group selection: chooses an allowed number of groups that together contain enough clusters.
//!
//! Karmada enumerates all sets of groups. It sorts the groups by size, weight and name, extends a set only with later groups,
//! and stops extending as soon as the set is large enough. It picks the set with the highest weight, then the most clusters,
//! then the first found, and finally prefers a prefix of that set (ordered by weight) if the prefix was also found. This module
//! computes the same result in polynomial time by dynamic programming. The state is the position in the sorted order, the
//! number of groups taken, and the number of clusters in them, capped at the required number.

use std::cmp::Reverse;

use super::order::Limits;

/// A group of clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group<'a> {
    /// The region, zone, provider or label value.
    pub name: &'a str,
    /// The number of clusters in the group.
    pub size: usize,
    /// The group's score; higher is better.
    pub weight: i64,
}

/// The largest state space that is searched exactly. Larger inputs fall back to a greedy choice by weight.
const MAX_STATES: usize = 1 << 22;

/// The rank of a set of groups: its total weight, then its number of clusters.
type Quality = (i64, usize);

/// Chooses groups so that their number is within `limits` and they contain at least `clusters` clusters. Returns indices
/// into `groups`, highest weight first, or `None` if there is no such set.
pub fn choose(groups: &[Group<'_>], limits: Limits, clusters: usize) -> Option<Vec<usize>> {
    let mut order: Vec<usize> = (0..groups.len()).collect();
    order.sort_by(|&a, &b| {
        let (a, b) = (&groups[a], &groups[b]);
        a.size
            .cmp(&b.size)
            .then(b.weight.cmp(&a.weight))
            .then(a.name.cmp(b.name))
    });
    let sorted: Vec<&Group<'_>> = order.iter().map(|&at| &groups[at]).collect();
    let all = sorted
        .iter()
        .map(|group| group.size)
        .fold(0, usize::saturating_add);
    if limits.min > sorted.len() || limits.min > limits.max || clusters > all {
        return None;
    }
    let search = Search::new(&sorted, limits, clusters);
    if search.states() > MAX_STATES {
        let set = search.choose_greedily()?;
        return Some(set.into_iter().map(|at| order[at]).collect());
    }
    let mut set = search.best()?;
    let by_weight = |set: &mut Vec<usize>| {
        set.sort_by(|&a, &b| {
            sorted[b]
                .weight
                .cmp(&sorted[a].weight)
                .then(sorted[a].name.cmp(sorted[b].name))
        });
    };
    by_weight(&mut set);
    let shorter =
        (limits.min.max(1)..set.len()).find(|&length| search.is_enumerated(&set[..length]));
    set.truncate(shorter.unwrap_or(set.len()));
    Some(set.into_iter().map(|at| order[at]).collect())
}

struct Search<'a> {
    groups: &'a [&'a Group<'a>],
    limits: Limits,
    clusters: usize,
}

impl<'a> Search<'a> {
    fn new(groups: &'a [&'a Group<'a>], limits: Limits, clusters: usize) -> Self {
        Self {
            groups,
            limits: Limits {
                min: limits.min,
                max: limits.max.min(groups.len()),
            },
            clusters,
        }
    }

    fn is_enough(&self, taken: usize, clusters: usize) -> bool {
        taken >= self.limits.min && taken <= self.limits.max && clusters >= self.clusters
    }

    /// Maps the number of groups taken to its state. Without an effective maximum, all counts from the minimum up are equal.
    fn count_state(&self, taken: usize) -> usize {
        if self.limits.max >= self.groups.len() {
            taken.min(self.limits.min)
        } else {
            taken
        }
    }

    /// Returns the size of the state space.
    fn states(&self) -> usize {
        let max_count = self.count_state(self.limits.max).saturating_add(1);
        let clusters = self.clusters.saturating_add(1);
        max_count
            .saturating_mul(clusters)
            .saturating_mul(self.groups.len())
    }

    /// Greedily picks the groups with the highest weights. While they contain too few clusters, the smallest picked group is
    /// replaced with the largest remaining one.
    fn choose_greedily(&self) -> Option<Vec<usize>> {
        let mut rest: Vec<usize> = (0..self.groups.len()).collect();
        rest.sort_by_key(|&at| (Reverse(self.groups[at].weight), self.groups[at].name));
        let size = |at: &usize| self.groups[*at].size;
        let mut set: Vec<usize> = rest.drain(..self.limits.min).collect();
        let mut clusters: usize = set.iter().map(size).sum();
        while clusters < self.clusters && set.len() < self.limits.max {
            let next = rest.remove(0);
            clusters += size(&next);
            set.push(next);
        }
        rest.sort_by_key(|at| Reverse(size(at)));
        for larger in rest {
            let smallest = set.iter_mut().min_by_key(|at| size(at))?;
            if clusters >= self.clusters || size(&larger) <= size(smallest) {
                break;
            }
            clusters += size(&larger) - size(smallest);
            *smallest = larger;
        }
        set.sort_by_key(|&at| (Reverse(self.groups[at].weight), self.groups[at].name));
        (clusters >= self.clusters && !set.is_empty()).then_some(set)
    }

    /// Returns the best set, as positions in the sorted order.
    fn best(&self) -> Option<Vec<usize>> {
        let (groups, max_count) = (self.groups.len(), self.count_state(self.limits.max));
        let width = (max_count + 1) * (self.clusters + 1);
        let state = |taken: usize, clusters: usize| {
            self.count_state(taken) * (self.clusters + 1) + clusters.min(self.clusters)
        };
        // For each position and state: the best completion, and whether it includes the group at that position.
        let mut tables: Vec<Vec<Option<(Quality, bool)>>> = vec![vec![None; width]; groups + 1];
        for at in (0..groups).rev() {
            let group = self.groups[at];
            for taken in 0..=max_count {
                for clusters in 0..=self.clusters {
                    let next = (taken + 1, clusters + group.size);
                    let own = (group.weight, group.size);
                    let take = if taken + 1 > self.limits.max {
                        None
                    } else if self.is_enough(next.0, next.1) {
                        Some(own)
                    } else if next.0 < self.limits.max {
                        tables[at + 1][state(next.0, next.1)]
                            .map(|(rest, _)| (own.0.saturating_add(rest.0), own.1 + rest.1))
                    } else {
                        None
                    };
                    let skip = tables[at + 1][state(taken, clusters)].map(|(quality, _)| quality);
                    // On a tie, prefer the set that Karmada finds first: the one with the earlier group.
                    tables[at][state(taken, clusters)] = match (take, skip) {
                        (Some(take), Some(skip)) if skip > take => Some((skip, false)),
                        (Some(take), _) => Some((take, true)),
                        (None, skip) => skip.map(|skip| (skip, false)),
                    };
                }
            }
        }
        let mut set = Vec::new();
        let (mut taken, mut clusters) = (0, 0);
        for (at, group) in self.groups.iter().enumerate() {
            let (_, takes) = tables[at][state(taken, clusters)]?;
            if takes {
                set.push(at);
                taken += 1;
                clusters += group.size;
                if self.is_enough(taken, clusters) {
                    return Some(set);
                }
            }
        }
        None
    }

    /// Returns whether Karmada's enumeration finds this set: the set is large enough, and none of its proper prefixes is.
    fn is_enumerated(&self, set: &[usize]) -> bool {
        let mut sorted = set.to_vec();
        sorted.sort_unstable();
        let mut clusters = 0;
        for (before, &at) in sorted.iter().enumerate() {
            if before > 0 && self.is_enough(before, clusters) {
                return false;
            }
            clusters += self.groups[at].size;
        }
        self.is_enough(sorted.len(), clusters)
    }
}
