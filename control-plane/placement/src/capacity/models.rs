//! Capacity estimation from resource models. Every node of a grade is assumed to have that grade's minimum free.
//!
//! The default models are not used: they would count a node as half of what it has, or less.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_shared::{
    capacity::{DEFAULT_GRADE_CPUS, DEFAULT_GRADE_GIBIBYTES},
    cluster::ResourceModel,
};

use super::{CPU, MEMORY, PODS, ResourceRequests, units};
use crate::fleet::Resources;

/// The assumed pod limit of a node (the kubelet's default), because resource models do not include one.
const PODS_PER_NODE: i64 = 110;

/// The step limit for fitting component sets. When it is reached, the count so far is returned as a lower bound.
const MAX_STEPS: usize = 1 << 18;

/// The number of model lists that a [`FitCache`] holds. The limit keeps lookups short if every cluster has its own list.
const MAX_CACHED_LISTS: usize = 8;

/// A number of nodes with identical free resources.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NodeGroup<'a> {
    free: BTreeMap<&'a str, i64>,
    pods: i64,
    count: i64,
}

impl<'a> NodeGroup<'a> {
    /// Creates `count` nodes of one grade.
    fn of(model: &'a ResourceModel, count: i64) -> Self {
        let free = model
            .ranges
            .iter()
            .map(|range| (range.name.as_str(), units(&range.name, range.min).max(0)))
            .collect();
        Self {
            free,
            pods: PODS_PER_NODE,
            count,
        }
    }

    /// Returns how many replicas fit on one of these nodes.
    fn fit(&self, needs: &ResourceRequests<'_>) -> i64 {
        needs
            .iter()
            // A request for the `pods` resource is the number of pod slots that one replica occupies.
            .map(|(&name, &amount)| match self.free.get(name) {
                Some(free) => free / amount,
                None if name == PODS => self.pods / amount,
                // The totals decide on a resource that the models do not have.
                None => i64::MAX,
            })
            .fold(self.pods, i64::min)
    }

    fn take(&mut self, needs: &ResourceRequests<'_>, replicas: i64) {
        self.pods -= replicas;
        for (name, free) in &mut self.free {
            if let Some(amount) = needs.get(name) {
                *free -= amount.saturating_mul(replicas);
            }
        }
    }
}

/// Returns whether a user has written these resource models, as opposed to their being absent or the default.
pub(crate) fn are_own(models: &[ResourceModel]) -> bool {
    let defaults = DEFAULT_GRADE_CPUS.iter().zip(DEFAULT_GRADE_GIBIBYTES);
    let is_default = |(model, (cpus, gibibytes)): (&ResourceModel, (&i64, i64))| {
        let bounds =
            (model.ranges.iter()).map(|range| (range.name.as_str(), units(&range.name, range.min)));
        bounds.eq([(CPU, cpus * 1000), (MEMORY, gibibytes << 30)])
    };
    !models.is_empty()
        && (models.len() != defaults.len() || !models.iter().zip(defaults).all(is_default))
}

/// Returns whether the resource models of a cluster have a range for a resource.
pub(super) fn is_graded(resources: &Resources, name: &str) -> bool {
    (resources
        .models
        .iter()
        .take(1)
        .flat_map(|model| &model.ranges))
    .any(|range| range.name == name)
}

/// Returns whether a cluster has resource models of its own and reports valid (non-negative) node counts for them.
pub(super) fn are_reported(resources: &Resources) -> bool {
    let counts = &resources.nodes;
    resources.has_own_models
        && !resources.models.is_empty()
        && !counts.is_empty()
        && counts.iter().all(|count| count.count >= 0)
}

/// A cache of how many replicas of one workload fit on a node of each grade. One decision may evaluate a thousand clusters,
/// and most of them share one list of resource models.
#[derive(Clone, Debug, Default)]
pub(super) struct FitCache(Vec<(Arc<[ResourceModel]>, Vec<i64>)>);

impl FitCache {
    /// Returns how many replicas fit on all nodes of a cluster. `needs` must be the same in every call.
    pub(super) fn replicas(&mut self, resources: &Resources, needs: &ResourceRequests<'_>) -> i64 {
        let models = &resources.models;
        let mut known = self.0.iter();
        let index = known.position(|(list, _)| Arc::ptr_eq(list, models));
        let index = index.unwrap_or_else(|| {
            if self.0.len() >= MAX_CACHED_LISTS {
                self.0.clear();
            }
            let each = models
                .iter()
                .map(|model| NodeGroup::of(model, 1).fit(needs));
            self.0.push((Arc::clone(models), each.collect()));
            self.0.len() - 1
        });
        let each = &self.0[index].1;
        let counts = resources.nodes.iter().enumerate();
        counts
            .filter(|(_, count)| count.count > 0)
            .filter_map(|(at, count)| {
                let has_grade = |model: &ResourceModel| model.grade == count.grade;
                // Agents report the counts in the order of the models, so the same index usually matches.
                let size = if models.get(at).is_some_and(has_grade) {
                    at
                } else {
                    models.iter().position(has_grade)?
                };
                Some(each[size].saturating_mul(count.count))
            })
            .fold(0, i64::saturating_add)
    }
}

/// The nodes of a cluster by grade.
#[derive(Clone, Debug)]
pub(super) struct Models<'a> {
    nodes: Vec<NodeGroup<'a>>,
}

impl<'a> Models<'a> {
    /// Returns `None` if the cluster has no resource models, or its node counts are missing or negative.
    pub(super) fn of(resources: &'a Resources) -> Option<Self> {
        if !are_reported(resources) {
            return None;
        }
        let nodes = resources
            .nodes
            .iter()
            .filter(|count| count.count > 0)
            .filter_map(|count| {
                let mut models = resources.models.iter();
                let model = models.find(|model| model.grade == count.grade)?;
                Some(NodeGroup::of(model, count.count))
            })
            .collect();
        Some(Self { nodes })
    }

    /// Returns how many component sets, up to `max_sets`, fit when each component is placed first-fit.
    pub(super) fn sets(mut self, components: &[(ResourceRequests<'_>, i64)], max_sets: i64) -> i64 {
        let mut steps = 0;
        for done in 0..max_sets {
            for (needs, replicas) in components {
                steps += self.nodes.len() + 1;
                if !self.first_fit(needs, *replicas) || steps > MAX_STEPS {
                    return done;
                }
            }
            self.compact(components);
        }
        max_sets
    }

    /// Drops nodes that no component fits on, and merges adjacent groups that have become identical.
    fn compact(&mut self, components: &[(ResourceRequests<'_>, i64)]) {
        self.nodes
            .retain(|nodes| components.iter().any(|(needs, _)| nodes.fit(needs) > 0));
        self.nodes.dedup_by(|later, earlier| {
            let identical = later.free == earlier.free && later.pods == earlier.pods;
            if identical {
                earlier.count = earlier.count.saturating_add(later.count);
            }
            identical
        });
    }

    /// Places replicas first-fit and returns whether all of them fit. Capacity is consumed even if some do not.
    fn first_fit(&mut self, needs: &ResourceRequests<'_>, replicas: i64) -> bool {
        let mut left = replicas;
        let mut at = 0;
        while left > 0 {
            let Some(nodes) = self.nodes.get_mut(at) else {
                return false;
            };
            let each = nodes.fit(needs);
            if each == 0 {
                at += 1;
                continue;
            }
            // Split off, as a new group, either all nodes that are filled completely or one node that is filled in part.
            let (full, replicas) = match left / each {
                0 => (1, left),
                whole => (whole.min(nodes.count), each),
            };
            let mut taken = NodeGroup {
                count: full,
                ..nodes.clone()
            };
            taken.take(needs, replicas);
            nodes.count -= full;
            left -= full.saturating_mul(replicas);
            if nodes.count == 0 {
                *nodes = taken;
            } else {
                self.nodes.insert(at, taken);
            }
            at += 1;
        }
        true
    }
}
