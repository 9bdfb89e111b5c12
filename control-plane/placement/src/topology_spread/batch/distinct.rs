//! Counts the distinct domains of a fine dimension among the feasible nodes, which determines a soft constraint's weight.

use super::dimension::NO_INDEX;

/// The most groups that fit in a bit set. With more, domains are recounted for every decision.
const MAX_BITSET_GROUPS: usize = 128;

/// For each domain, the set of groups in which it passes the fine dimensions, and the number of domains with each set. The
/// groups that pass change with every replica, but the sets rarely do.
#[derive(Debug, Default)]
pub(super) struct DistinctDomains {
    tracked: Vec<TrackedDimension>,
    many_groups: bool,
}

#[derive(Debug)]
struct TrackedDimension {
    dim: usize,
    fine: usize,
    sets: Vec<GroupSet>,
    sizes: Vec<(u128, usize)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum GroupSet {
    Few(u128),
    Many(Box<[u32]>),
}

impl DistinctDomains {
    /// Creates the counter. Each entry of `tracked` is a dimension, its index among the fine ones, and its number of domains.
    pub(super) fn new(tracked: Vec<(usize, usize, usize)>, groups: usize) -> Self {
        let many_groups = groups > MAX_BITSET_GROUPS;
        let none = if many_groups {
            GroupSet::Many(Box::default())
        } else {
            GroupSet::Few(0)
        };
        let tracked = tracked
            .into_iter()
            .map(|(dim, fine, domains)| TrackedDimension {
                dim,
                fine,
                sets: vec![none.clone(); domains],
                sizes: Vec::new(),
            })
            .collect();
        Self {
            tracked,
            many_groups,
        }
    }

    pub(super) fn is_needed(&self) -> bool {
        !self.tracked.is_empty()
    }

    /// Returns the tracked dimensions, each with its index among the fine ones.
    pub(crate) fn dims(&self) -> Vec<(usize, usize)> {
        self.tracked
            .iter()
            .map(|each| (each.dim, each.fine))
            .collect()
    }

    /// Sets the groups in which a domain passes.
    pub(super) fn set(&mut self, dim: usize, domain: u32, groups: impl Iterator<Item = u32>) {
        let many = self.many_groups;
        let Some(tracked) = self.tracked.iter_mut().find(|each| each.dim == dim) else {
            return;
        };
        let Some(set) = tracked.sets.get_mut(domain as usize) else {
            return;
        };
        if many {
            *set = GroupSet::Many(groups.collect());
            return;
        }
        let now = groups.fold(0_u128, |set, group| set | 1 << group);
        let GroupSet::Few(before) = std::mem::replace(set, GroupSet::Few(now)) else {
            return;
        };
        if before == now {
            return;
        }
        if before != 0
            && let Some(at) = tracked.sizes.iter().position(|(set, _)| *set == before)
        {
            tracked.sizes[at].1 -= 1;
            if tracked.sizes[at].1 == 0 {
                tracked.sizes.swap_remove(at);
            }
        }
        if now != 0 {
            match tracked.sizes.iter_mut().find(|(set, _)| *set == now) {
                Some((_, size)) => *size += 1,
                None => tracked.sizes.push((now, 1)),
            }
        }
    }

    /// Returns how many domains of a dimension are feasible if the `passing` groups pass, and the work spent on counting.
    pub(super) fn count(&self, dim: usize, passing: &[bool]) -> (usize, u64) {
        let Some(tracked) = self.tracked.iter().find(|each| each.dim == dim) else {
            return (0, 0);
        };
        if self.many_groups {
            let passes = |set: &&GroupSet| match set {
                GroupSet::Many(groups) => groups.iter().any(|&group| passing[group as usize]),
                GroupSet::Few(_) => false,
            };
            let count = tracked.sets.iter().filter(passes).count();
            return (count, tracked.sets.len() as u64);
        }
        let groups = passing
            .iter()
            .enumerate()
            .fold(0_u128, |set, (group, &passes)| {
                set | u128::from(passes) << group
            });
        let sizes = tracked.sizes.iter();
        let count = sizes
            .filter(|(set, _)| set & groups != 0)
            .map(|(_, size)| size)
            .sum();
        (count, tracked.sizes.len() as u64)
    }
}

const _: () =
    assert!(MAX_BITSET_GROUPS <= u128::BITS as usize && MAX_BITSET_GROUPS < NO_INDEX as usize);
