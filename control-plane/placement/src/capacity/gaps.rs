//! Finds the workloads of which more or fewer pods fit into a cluster, depending on the nodes that the new pods of others get. Each
//! resource is judged by itself.

use std::collections::BTreeMap;

use evenkeel_shared::binding::ResourceBindingSpec;

use super::{ReservedCapacity, nodes::NodeCapacity};
use crate::{decision::eligible_nodes::NodeFilter, fleet::ClusterView};

/// For each request of one resource, the number of new pods that have it.
type Sizes = BTreeMap<i64, i64>;

fn divide_up(amount: i64, by: i64) -> i64 {
    amount.saturating_add(by - 1) / by
}

/// Returns the most places for pods of one `size` that all new pods can take on so many nodes. A pod takes whole places if it is alone
/// on its node, and on each node at most one place is lost to rounding.
fn most_taken(size: i64, all: &Sizes, nodes: i64) -> i64 {
    let (mut apart, mut together) = (0_i64, 0_i64);
    for (other, count) in all {
        apart = apart.saturating_add(divide_up(*other, size).saturating_mul(*count));
        together = together.saturating_add(other.saturating_mul(*count));
    }
    apart.min(divide_up(together, size).saturating_add(nodes - 1))
}

/// Returns whether the new pods may take more places than the nodes of a workload have, with `spare` further ones.
fn may_overflow(
    filter: &mut NodeFilter<'_>,
    nodes: &NodeCapacity,
    sizes: &BTreeMap<usize, Sizes>,
    spare: i64,
) -> bool {
    let pools = (nodes.layout.pools.iter()).filter(|pool| filter.admits(nodes, pool));
    let rows: Vec<_> = pools.flat_map(|pool| nodes.rows(pool)).collect();
    let count: i64 = rows.iter().map(|row| row[0]).sum();
    filter.needs.known().iter().any(|need| {
        let all = &sizes[&need.column];
        let places = (rows.iter())
            .map(|row| row[0].saturating_mul(row[1 + need.column].max(0) / need.amount))
            .fold(spare, i64::saturating_add);
        count > 1 && all.len() > 1 && most_taken(need.amount, all, count) > places
    })
}

/// Takes the workloads that gain replicas in a cluster, with how many, and returns for each whether the choice of nodes can leave
/// some of them without one.
pub fn depend_on_nodes(cluster: &ClusterView, gains: &[(&ResourceBindingSpec, i64)]) -> Vec<bool> {
    let Some(nodes) = cluster.node_capacity() else {
        return vec![false; gains.len()];
    };
    let (mut filters, mut sizes) = (Vec::new(), BTreeMap::<_, Sizes>::new());
    for (spec, gain) in gains {
        let mut filter = NodeFilter::new(spec.replica_requirements.as_ref());
        filter.needs.bind(nodes);
        for need in filter.needs.known() {
            let of_resource = sizes.entry(need.column).or_default();
            *of_resource.entry(need.amount).or_default() += *gain;
        }
        filters.push(filter);
    }
    filters
        .iter_mut()
        .map(|filter| {
            let potential = filter.potential(cluster);
            may_overflow(filter, nodes, &sizes, potential)
        })
        .collect()
}

/// Returns whether more replicas of a workload may fit once the new pods of `others` have their nodes than are estimated until then,
/// and than it has `gained`.
pub fn may_fit_more(
    cluster: &ClusterView,
    (spec, gained): (&ResourceBindingSpec, i64),
    others: &ReservedCapacity,
) -> bool {
    cluster.node_capacity().is_some_and(|nodes| {
        let mut filter = NodeFilter::new(spec.replica_requirements.as_ref());
        let room = filter.fit(nodes, None, (&[], 0));
        let (estimated, most) = filter.needs.range_beside(room, nodes, Some(others));
        most > estimated.max(gained)
    })
}
