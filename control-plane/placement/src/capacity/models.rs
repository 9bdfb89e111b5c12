//! Nodes by size: every node of a grade is taken to have as much free as the grade has at least.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_shared::cluster::ResourceModel;

use super::{Needs, PODS, units};
use crate::fleet::Resources;

/// Pods that a node holds; the models do not say.
const PODS_OF_A_NODE: i64 = 110;

/// Steps after which trying out sets ends; what was found until then is a lower bound.
const MOST_STEPS: usize = 1 << 18;

/// Lists of sizes that a [`Fits`] remembers. A fleet has few; where each cluster has its own, they are not searched through.
const MOST_LISTS: usize = 8;

/// Nodes that are alike.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Nodes<'a> {
    free: BTreeMap<&'a str, i64>,
    pods: i64,
    count: i64,
}

impl<'a> Nodes<'a> {
    /// So many of a size.
    fn of(model: &'a ResourceModel, count: i64) -> Self {
        let free = model
            .ranges
            .iter()
            .map(|range| (range.name.as_str(), units(&range.name, range.min).max(0)))
            .collect();
        Self {
            free,
            pods: PODS_OF_A_NODE,
            count,
        }
    }

    /// Replicas that one of them holds.
    fn fit(&self, needs: &Needs<'_>) -> i64 {
        needs
            .iter()
            // A request for pods says how many slots a replica takes.
            .map(|(&name, &amount)| match self.free.get(name) {
                Some(free) => free / amount,
                None if name == PODS => self.pods / amount,
                None => 0,
            })
            .fold(self.pods, i64::min)
    }

    fn take(&mut self, needs: &Needs<'_>, replicas: i64) {
        self.pods -= replicas;
        for (name, free) in &mut self.free {
            if let Some(amount) = needs.get(name) {
                *free -= amount.saturating_mul(replicas);
            }
        }
    }
}

/// Whether a cluster reports its nodes by size, and no nonsense.
pub(super) fn are_given(resources: &Resources) -> bool {
    let counts = &resources.nodes;
    !resources.models.is_empty()
        && !counts.is_empty()
        && counts.iter().all(|count| count.count >= 0)
}

/// Replicas of one workload that a node of each size holds. Most clusters of a fleet share one list of sizes, and a
/// thousand clusters are asked in one decision: it is worked out once.
#[derive(Clone, Debug, Default)]
pub(super) struct Fits(Vec<(Arc<[ResourceModel]>, Vec<i64>)>);

impl Fits {
    /// Replicas that the nodes of a cluster hold together; `needs` are always the same.
    pub fn replicas(&mut self, resources: &Resources, needs: &Needs<'_>) -> i64 {
        let models = &resources.models;
        let mut known = self.0.iter();
        let place = known.position(|(list, _)| Arc::ptr_eq(list, models));
        let place = place.unwrap_or_else(|| {
            if self.0.len() >= MOST_LISTS {
                self.0.clear();
            }
            let each = models.iter().map(|model| Nodes::of(model, 1).fit(needs));
            self.0.push((Arc::clone(models), each.collect()));
            self.0.len() - 1
        });
        let each = &self.0[place].1;
        let counts = resources.nodes.iter().enumerate();
        counts
            .filter(|(_, count)| count.count > 0)
            .filter_map(|(at, count)| {
                let is_it = |model: &ResourceModel| model.grade == count.grade;
                // Agents report them in the order of the sizes.
                let size = if models.get(at).is_some_and(is_it) {
                    at
                } else {
                    models.iter().position(is_it)?
                };
                Some(each[size].saturating_mul(count.count))
            })
            .fold(0, i64::saturating_add)
    }
}

/// The nodes of a cluster by grade.
#[derive(Clone, Debug)]
pub(super) struct Models<'a> {
    nodes: Vec<Nodes<'a>>,
}

impl<'a> Models<'a> {
    /// `None` when the cluster has no models or reports no nodes by them, or reports nonsense.
    pub fn of(resources: &'a Resources) -> Option<Self> {
        if !are_given(resources) {
            return None;
        }
        let nodes = resources
            .nodes
            .iter()
            .filter(|count| count.count > 0)
            .filter_map(|count| {
                let mut models = resources.models.iter();
                let model = models.find(|model| model.grade == count.grade)?;
                Some(Nodes::of(model, count.count))
            })
            .collect();
        Some(Self { nodes })
    }

    /// Sets, at most so many, that they hold if each component takes the first nodes that have room.
    pub fn sets(mut self, components: &[(Needs<'_>, i64)], most: i64) -> i64 {
        let mut steps = 0;
        for done in 0..most {
            for (needs, replicas) in components {
                steps += self.nodes.len() + 1;
                if !self.first_fit(needs, *replicas) || steps > MOST_STEPS {
                    return done;
                }
            }
            self.tidy(components);
        }
        most
    }

    /// Leaves out nodes that are full to all components, and makes those that became alike one again.
    fn tidy(&mut self, components: &[(Needs<'_>, i64)]) {
        self.nodes
            .retain(|nodes| components.iter().any(|(needs, _)| nodes.fit(needs) > 0));
        self.nodes.dedup_by(|later, earlier| {
            let alike = later.free == earlier.free && later.pods == earlier.pods;
            if alike {
                earlier.count = earlier.count.saturating_add(later.count);
            }
            alike
        });
    }

    /// Whether all replicas found room; they take it in any case.
    fn first_fit(&mut self, needs: &Needs<'_>, replicas: i64) -> bool {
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
            // Either as many whole nodes as are filled, or one that is filled in part: those become a group of their own.
            let (full, replicas) = match left / each {
                0 => (1, left),
                whole => (whole.min(nodes.count), each),
            };
            let mut taken = Nodes {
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
