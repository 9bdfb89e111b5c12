//! Says what limits the replicas of a workload in a cluster.

use evenkeel_shared::{
    binding::{Component, ResourceBindingSpec},
    capacity::quantity_of,
    quantity::Quantity,
};

use super::{
    CPU,
    estimate::Estimator,
    fit::Need,
    models,
    nodes::{NodeCapacity, Pool},
    units,
};
use crate::fleet::{ClusterView, Resources};

/// What a cluster lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// The cause, which is the same text for all clusters that lack the same.
    pub cause: String,
    /// The amount that ends the sentence of the cause. Of several clusters, the largest is named.
    pub largest: Option<Quantity>,
}

impl Shortage {
    fn of(cause: impl Into<String>) -> Self {
        Self {
            cause: cause.into(),
            largest: None,
        }
    }

    fn of_resource(need: &Need<'_>, largest: Quantity, place: &str) -> Self {
        let Need {
            resource,
            requested,
            ..
        } = need;
        Self {
            cause: format!(
                "insufficient {resource}: a replica requests {requested}, and the largest free amount {place} is"
            ),
            largest: Some(largest),
        }
    }

    /// Describes a cluster in which some replicas fit. Its largest free amount would read as if nothing were lacking.
    fn beyond(resource: &str, requested: Quantity, room: i64) -> Self {
        Self {
            cause: format!(
                "insufficient {resource}: a replica needs {requested}, and the largest number that fit beside the running and reserved pods is"
            ),
            largest: Some(Quantity::from_units(room)),
        }
    }
}

impl Estimator<'_> {
    /// Returns what keeps a cluster, which has `own` replicas, from running more than it is estimated to.
    pub fn shortage(&mut self, cluster: &ClusterView, own: i64) -> Shortage {
        if self.spec.replicas == 0 && !self.spec.components.is_empty() {
            return self.of_components(cluster);
        }
        let Some(resources) = cluster.resources.as_deref() else {
            return Shortage::of("no reported capacity");
        };
        let room = self.on_nodes(cluster, own, self.reserved(cluster));
        if let Some(limit) = self.quota_limit(cluster).filter(|limit| limit.pods < room) {
            if limit.pods > 0 {
                let entry = format!("{} in the ResourceQuota {}", limit.resource, limit.quota);
                return Shortage::beyond(&entry, limit.needed, limit.pods);
            }
            if limit.free >= limit.needed {
                return Shortage::of(format!(
                    "the free {} in the ResourceQuota {} is reserved for other workloads",
                    limit.resource, limit.quota
                ));
            }
            return Shortage {
                cause: format!(
                    "insufficient {} in the ResourceQuota {}: a replica needs {}, and the largest free amount is",
                    limit.resource, limit.quota, limit.needed
                ),
                largest: Some(limit.free),
            };
        }
        if room > 0 && self.bounds.contested.contains(&cluster.name) {
            return Shortage::of("a workload of higher priority waits for the free capacity");
        }
        if room == 0 && self.on_nodes(cluster, own, None) > 0 {
            return Shortage::of("the free capacity is reserved for other workloads");
        }
        let fitting = room.max(0);
        let Some(nodes) = resources.reported.as_deref() else {
            return self.by_totals(resources, fitting);
        };
        let pools = || {
            nodes
                .layout
                .pools
                .iter()
                .filter(|pool| nodes.rows(pool).any(|row| row[0] > 0))
        };
        let selected: Vec<_> = pools()
            .filter(|pool| self.filter.selects(nodes, pool))
            .collect();
        let open: Vec<_> = (selected
            .iter()
            .copied()
            .filter(|pool| self.filter.admits(nodes, pool)))
        .collect();
        if pools().next().is_none() {
            return Shortage::of("no node is Ready");
        }
        let Some(first) = selected.first() else {
            return Shortage::of("no node matches the node selector and the node affinity");
        };
        if let Some(taint) = self
            .filter
            .first_untolerated(&first.taints)
            .filter(|_| open.is_empty())
        {
            return Shortage::of(format!(
                "every matching node has an untolerated taint, such as {}",
                taint.key
            ));
        }
        let exclusive = &self.bounds.pod.exclusive_keys;
        let on_nodes = self.filter.fit(nodes, None, (exclusive, own));
        if on_nodes < self.filter.fit(nodes, None, (&[], 0)) {
            return Shortage::of(format!(
                "pod anti-affinity or a host port allows one replica for each {}",
                exclusive.join(" and ")
            ));
        }
        if models::are_reported(resources) && room < on_nodes {
            return self.by_totals(resources, fitting);
        }
        let missing = self.filter.needs.bind(nodes).first();
        if let Some(need) = missing {
            return Shortage::of_resource(need, Quantity::ZERO, "on a node");
        }
        let scarcest = self.scarcest(nodes, &open);
        if room > 0 {
            return Shortage::beyond(scarcest.0.resource, scarcest.0.requested, fitting);
        }
        if on_nodes > 0 {
            return Shortage::of("other pods need the free capacity");
        }
        // Without its own nodes, a GPU workload would be told that the others have no GPU.
        let has_it = |pool: &&&Pool| {
            nodes
                .rows(pool)
                .any(|row| row[1 + scarcest.0.column] >= scarcest.0.amount)
        };
        let closed = selected
            .iter()
            .filter(has_it)
            .find_map(|pool| self.filter.first_untolerated(&pool.taints));
        let mut shortage = Shortage::of_resource(
            &scarcest.0,
            quantity_of(scarcest.0.resource, scarcest.1),
            "on a node",
        );
        if let Some(taint) = closed {
            shortage.cause = format!(
                "{} is not tolerated, which leaves {}",
                taint.key, shortage.cause
            );
        }
        shortage
    }

    /// Names the first pod set that does not fit into a cluster, and says why.
    fn of_components(&self, cluster: &ClusterView) -> Shortage {
        for component in &self.spec.components {
            let alone = ResourceBindingSpec {
                resource: self.spec.resource.clone(),
                replicas: component.replicas,
                replica_requirements: component.replica_requirements.clone(),
                ..ResourceBindingSpec::default()
            };
            // Reservations are the cause only if the set would fit without them.
            for others in [None, self.others] {
                let mut estimator = Estimator::new(&alone, self.bounds, others);
                if estimator.holds_all(cluster, true) {
                    continue;
                }
                let mut shortage = estimator.shortage(cluster, 0);
                let Component { name, replicas, .. } = component;
                let pods = if *replicas == 1 { "pod" } else { "pods" };
                shortage.cause = format!(
                    "the pod set {name} ({replicas} {pods}) does not fit: {}",
                    shortage.cause
                );
                return shortage;
            }
        }
        Shortage::of("each pod set fits alone, but not beside the others")
    }

    /// Returns the request that the fewest nodes satisfy, and the most that is free of it where the others are satisfied.
    fn scarcest(&self, nodes: &NodeCapacity, pools: &[&Pool]) -> (Need<'_>, i64) {
        let rows = || {
            pools
                .iter()
                .flat_map(|pool| nodes.upper_rows(pool))
                .filter(|row| row[0] > 0)
        };
        let free = |row: &[i64], need: &Need<'_>| row[1 + need.column].max(0);
        let needs = self.filter.needs.known();
        let fits = |need: &&Need<'_>| {
            let each = rows().map(|row| row[0].saturating_mul(free(row, need) / need.amount));
            each.fold(0, i64::saturating_add)
        };
        let need = *needs
            .iter()
            .min_by_key(fits)
            .unwrap_or(&self.filter.needs.all[0]);
        let has_others = |row: &&[i64]| {
            (needs.iter())
                .all(|other| other.column == need.column || free(row, other) >= other.amount)
        };
        let largest = (rows().filter(has_others).map(|row| free(row, &need)).max())
            .or_else(|| rows().map(|row| free(row, &need)).max());
        (need, largest.unwrap_or(0))
    }

    fn by_totals(&self, resources: &Resources, room: i64) -> Shortage {
        let free = |need: &Need<'_>| resources.free.get(need.resource).unwrap_or(0).max(0);
        let fits = |need: &&Need<'_>| free(need) / units(need.resource, need.requested);
        let need =
            (self.filter.needs.all.iter().min_by_key(fits)).unwrap_or(&self.filter.needs.all[0]);
        if room > 0 {
            return Shortage::beyond(need.resource, need.requested, room);
        }
        if fits(&need) > 0 {
            return Shortage::of(if models::are_reported(resources) {
                "no node is in a grade of the cluster's resourceModels that holds a replica"
            } else {
                "no Ready node that the pods may use is large enough"
            });
        }
        let largest = match need.resource {
            CPU => Quantity::from_milli(free(need)),
            _ => Quantity::from_units(free(need)).with_format(need.requested.format()),
        };
        Shortage::of_resource(need, largest, "in a cluster")
    }
}
