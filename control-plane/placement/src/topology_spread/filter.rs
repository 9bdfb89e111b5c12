//! The Filter phase: checks nodes against the hard (`DoNotSchedule`) constraints.

use super::axis::{Axes, Axis, DomainId};

/// The result of the hard constraints for one node. The variants are named after kube-scheduler's status codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterResult {
    /// The pod can be placed on the node.
    Success,
    /// Placing the pod would exceed `maxSkew`. Removing other pods from the domain could help.
    Unschedulable(SkewViolation),
    /// The node lacks a topology key, which only adding the label can fix.
    UnschedulableAndUnresolvable {
        /// The constraint's index among the hard axes.
        axis: usize,
    },
}

/// The skew for which a node was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SkewViolation {
    /// The constraint's index among the hard axes.
    pub axis: usize,
    /// The number of matching pods in the node's domain.
    pub count: i64,
    /// The global minimum: the lowest pod count of any domain, or 0 if there are fewer domains than `minDomains`.
    pub minimum: i64,
    /// The skew that placing the pod would cause.
    pub skew: i64,
}

/// The pod count per domain of one hard constraint.
#[derive(Clone, Debug)]
pub struct DomainCounts {
    /// The count of each domain; `None` if the domain has no eligible node.
    pub counts: Vec<Option<i64>>,
    domains: i64,
}

impl DomainCounts {
    fn new(axis: &Axis, eligible: &[bool], extra_replicas: &[u64]) -> Self {
        let mut counts = vec![None; axis.key.values.len()];
        for (node, domain) in axis.key.domain.iter().enumerate() {
            if let Some(domain) = domain
                && eligible[node]
                && axis.takes_part[node]
            {
                let copies = extra_replicas
                    .get(node)
                    .filter(|_| axis.counts_copies)
                    .map_or(0, |&copies| i64::try_from(copies).unwrap_or(i64::MAX));
                let count = counts[*domain as usize].get_or_insert(0_i64);
                *count = count.saturating_add(copies.saturating_add(i64::from(axis.pods[node])));
            }
        }
        let domains = counts.iter().flatten().count();
        Self {
            counts,
            domains: i64::try_from(domains).unwrap_or(i64::MAX),
        }
    }

    /// Returns the pod count of a domain, or 0 if it has no eligible node.
    pub fn count(&self, domain: DomainId) -> i64 {
        self.counts[domain as usize].unwrap_or(0)
    }

    /// Returns the global minimum, from which skew is measured.
    pub(crate) fn minimum(&self, min_domains: i64) -> i64 {
        if self.domains < min_domains {
            return 0;
        }
        self.counts.iter().flatten().copied().min().unwrap_or(0)
    }
}

/// The hard constraints with their precomputed counts (kube-scheduler's PreFilter state).
#[derive(Clone, Debug)]
pub struct Filter<'a> {
    axes: &'a [Axis],
    tables: Vec<DomainCounts>,
    minima: Vec<i64>,
}

impl<'a> Filter<'a> {
    /// Counts the pods of each domain.
    pub fn new(axes: &'a Axes) -> Self {
        Self::beside(axes, &[])
    }

    /// Like [`Self::new`], but also counts `copies`: replicas of the pod on each node that the axes do not include.
    pub fn beside(axes: &'a Axes, copies: &[u64]) -> Self {
        let axes = axes.hard.as_slice();
        let nodes = axes.first().map_or(0, |axis| axis.key.domain.len());
        // A node that lacks any hard topology key is counted for none of the constraints.
        let eligible: Vec<bool> = (0..nodes)
            .map(|node| axes.iter().all(|axis| axis.key.domain[node].is_some()))
            .collect();
        let tables: Vec<_> = axes
            .iter()
            .map(|axis| DomainCounts::new(axis, &eligible, copies))
            .collect();
        let minima = tables
            .iter()
            .zip(axes)
            .map(|(table, axis)| table.minimum(axis.constraint.min_domains))
            .collect();
        Self {
            axes,
            tables,
            minima,
        }
    }

    /// Filters one node. The first constraint that fails determines the result.
    pub fn verdict(&self, node: usize) -> FilterResult {
        for (index, axis) in self.axes.iter().enumerate() {
            let Some(domain) = axis.key.domain[node] else {
                return FilterResult::UnschedulableAndUnresolvable { axis: index };
            };
            let count = self.tables[index].count(domain);
            let minimum = self.minima[index];
            let skew = count + axis.own - minimum;
            if skew > axis.constraint.max_skew {
                return FilterResult::Unschedulable(SkewViolation {
                    axis: index,
                    count,
                    minimum,
                    skew,
                });
            }
        }
        FilterResult::Success
    }

    /// Returns the global minimum of one hard constraint.
    pub fn minimum(&self, axis: usize) -> i64 {
        self.minima[axis]
    }

    /// Returns the domain counts of one hard constraint.
    pub fn table(&self, axis: usize) -> &DomainCounts {
        &self.tables[axis]
    }

    /// Returns the first constraint, if any, that would have rejected the last replica placed on the node.
    pub fn broken(&self, node: usize) -> Option<usize> {
        self.axes.iter().enumerate().position(|(index, axis)| {
            axis.key.domain[node].is_none_or(|domain| {
                // If the constraint does not count replicas, placing the last one left the count unchanged.
                let before = self.tables[index].count(domain) - i64::from(axis.counts_copies);
                before + axis.own - self.minima[index] > axis.constraint.max_skew
            })
        })
    }
}
