//! A cluster's nodes as they will be once node pools have been deleted or shrunk.

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::ResourceBindingSpec, capacity::steps_in, cluster::ResourceList, topology::Cell,
};

use super::{ReplicaRequests, ReservedCapacity, nodes::NodeCapacity};
use crate::decision::eligible_nodes::NodeFilter;

/// The node pools that lose nodes.
#[derive(Clone, Copy)]
pub struct Shrink<'a> {
    /// The key of the node label that names a pool.
    pub label: &'a str,
    /// The most nodes that each pool keeps.
    pub pools: &'a BTreeMap<String, u64>,
    /// The cells that the nodes belong to.
    pub cells: &'a [Cell],
}

impl Shrink<'_> {
    /// Returns an average node's part of one of a cell's sums, in the form of a row's amounts.
    fn per_node(
        &self,
        nodes: &NodeCapacity,
        cell: &str,
        sum: fn(&Cell) -> &ResourceList,
    ) -> Vec<i64> {
        let cell = self.cells.iter().find(|one| one.name == cell);
        let amount = |name: &String| {
            let cell = cell?;
            steps_in(name, *sum(cell).get(name)?).checked_div(cell.ready.into())
        };
        (nodes.layout.resources.iter())
            .map(|name| amount(name).unwrap_or(0))
            .collect()
    }

    /// Returns the nodes that stay. The pods of the others, which have what is not free there, have to fit on them.
    pub fn apply(&self, nodes: &NodeCapacity) -> NodeCapacity {
        let mut kept = self.pools.clone();
        let mut displaced = vec![0_i64; nodes.layout.resources.len()];
        let mut remaining = nodes.with_rows(|pool, row| {
            let name = nodes.layout.label(pool, self.label);
            let Some(left) = name.and_then(|name| kept.get_mut(name)) else {
                return;
            };
            let staying = row[0].min(i64::try_from(*left).unwrap_or(i64::MAX));
            let size = self.per_node(nodes, &pool.cell, |cell| &cell.allocatable);
            for ((sum, size), free) in displaced.iter_mut().zip(size).zip(&row[1..]) {
                let used = size.saturating_sub(*free).max(0);
                *sum = sum.saturating_add(used.saturating_mul(row[0] - staying));
            }
            (row[0], *left) = (staying, left.saturating_sub(staying.unsigned_abs()));
        });
        remaining.displaced = displaced;
        remaining
    }

    /// Returns how many of the replicas of each workload would find no node. Replicas are taken to be spread evenly over the places
    /// that they could have in the empty cluster. Earlier workloads get what is free first.
    pub fn homeless(
        &self,
        nodes: &NodeCapacity,
        workloads: &[(&ResourceBindingSpec, i64)],
    ) -> Vec<i64> {
        let empty = nodes.with_rows(|pool, row| {
            let size = self.per_node(nodes, &pool.cell, |cell| &cell.allocatable);
            for (free, size) in row[1..].iter_mut().zip(size) {
                *free = size.max(*free);
            }
        });
        let (shrunk, mut remaining) = (self.apply(&empty), self.apply(nodes));
        remaining.displaced.clear();
        let mut moved = ReservedCapacity::default();
        let homeless = |(spec, replicas): &(&ResourceBindingSpec, i64)| {
            let requirements = spec.replica_requirements.as_ref();
            let mut filter = NodeFilter::new(requirements);
            let [before, after, room] =
                [&empty, &shrunk, &remaining].map(|nodes| filter.fit(nodes, None, (&[], 0)));
            let lost = replicas
                - replicas
                    .saturating_mul(after)
                    .checked_div(before)
                    .unwrap_or(*replicas);
            let placed = filter
                .needs
                .beside(room, &remaining, Some(&moved))
                .clamp(0, lost.max(0));
            moved.add(&ReplicaRequests::new(requirements), placed);
            lost - placed
        };
        workloads.iter().map(homeless).collect()
    }
}
