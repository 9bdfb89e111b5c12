//! The weights of soft constraints (kube-scheduler's topology normalizing weights).

use super::{
    buckets::{Buckets, Group},
    classes::Classes,
    dimension::{Dimension, Role},
    order::Chooser,
};
use crate::topology_spread::score::weight;

impl Chooser {
    /// Recomputes the weights from the currently feasible nodes.
    pub(super) fn update_weights(
        &mut self,
        dims: &[Dimension],
        classes: &Classes,
        buckets: &mut Buckets,
    ) {
        let counts = |group: &Group, passes: bool| passes && group.passing > 0;
        for at in 0..self.soft.len() {
            let dim = self.soft[at];
            let Role::Soft { per_node, .. } = dims[dim].role else {
                continue;
            };
            let domains = if per_node {
                let groups = buckets.groups.iter().zip(&self.group_passes);
                groups
                    .filter(|(_, passes)| **passes)
                    .flat_map(|(group, _)| &group.buckets)
                    .map(|&bucket| buckets.bucket(bucket))
                    .filter(|bucket| bucket.passes && bucket.is_scored())
                    .map(|bucket| bucket.nodes)
                    .sum()
            } else if buckets.fine[dim].is_some() {
                let passes: Vec<bool> = buckets
                    .groups
                    .iter()
                    .zip(&self.group_passes)
                    .map(|(group, &passes)| counts(group, passes))
                    .collect();
                let (count, work) = buckets.distinct.count(dim, &passes);
                buckets.work += work;
                count
            } else {
                self.generation += 1;
                let mut count = 0;
                for (group, &passes) in buckets.groups.iter().zip(&self.group_passes) {
                    if !counts(group, passes) {
                        continue;
                    }
                    let domain = classes.position(group.representative, dim).domain as usize;
                    // The representative of a group can be a class that is not scored. It is then in no domain, and the
                    // lookup below skips it.
                    if let Some(seen) = self.seen[dim].get_mut(domain)
                        && *seen != self.generation
                    {
                        *seen = self.generation;
                        count += 1;
                    }
                }
                count
            };
            self.weights[dim] = weight(domains);
        }
    }
}
