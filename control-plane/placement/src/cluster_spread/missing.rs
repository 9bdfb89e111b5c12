//! Counts the groups that a set of clusters lacks for the `minGroups` of each grouping.

use std::{cmp::Reverse, collections::BTreeSet};

use evenkeel_shared::placement::SpreadConstraint;

use super::select::{GroupBy, SpreadLimits};
use crate::fleet::ClusterView;

/// Each grouping that has too few groups so far, with its `minGroups` and the groups that it has.
#[derive(Clone)]
pub(crate) struct MissingGroups<'a>(Vec<(GroupBy<'a>, usize, BTreeSet<Option<String>>)>);

impl<'a> MissingGroups<'a> {
    pub(crate) fn new(constraints: &'a [SpreadConstraint]) -> Self {
        let groups = SpreadLimits::new(constraints).groups.into_iter();
        let empty = groups.map(|(by, limits)| (by, limits.min, BTreeSet::new()));
        Self(empty.collect())
    }

    pub(crate) fn add(&mut self, cluster: &ClusterView) {
        self.0.retain_mut(|(by, min, groups)| {
            groups.insert(by.of(cluster));
            groups.len() < *min
        });
    }

    /// Returns whether some clusters add all missing groups.
    pub(crate) fn are_among(&self, clusters: &[&ClusterView]) -> bool {
        let mut rest = self.clone();
        for cluster in clusters {
            rest.add(cluster);
        }
        rest.0.is_empty()
    }

    /// Returns the index of the first cluster that adds the most missing groups, if any is missing.
    pub(crate) fn best_of(&self, clusters: &[&ClusterView]) -> Option<usize> {
        if self.0.is_empty() {
            return None;
        }
        (0..clusters.len()).min_by_key(|at| {
            let lacking =
                (self.0.iter()).filter(|(by, _, has)| !has.contains(&by.of(clusters[*at])));
            Reverse(lacking.count())
        })
    }
}
