//! The cells of the selected clusters, with their labels, current replicas and capacity.
//!
//! A cluster that reports its topology has the cells that its agent reports. Any other cluster is modelled as one cell per
//! zone (or a single cell if it has no zones), with its capacity and replicas divided evenly among them.

use std::collections::HashMap;

use evenkeel_shared::work::CellPods;

use super::{
    cells::{CLUSTER, PROVIDER, REGION, ZONE},
    eligible_nodes::NodeFilter,
};
use crate::{
    cluster_spread::order::Candidate,
    fleet::ClusterView,
    topology::Topology,
    topology_spread::{Labels, Node, nodes::Exclusion},
};

/// The workload's pod count per cell, by cluster name, as the agents report it.
pub(crate) type ReportedPods<'a> = &'a [(&'a str, &'a [CellPods])];

/// A table of all cells. Each vector has one entry per cell, unless stated otherwise.
#[derive(Debug, Default)]
pub(crate) struct CellTable {
    /// The cells as nodes of the spread engine, with only the labels that the constraints use.
    pub nodes: Vec<Node>,
    /// The index of the cell's cluster among the selected clusters.
    pub cluster: Vec<usize>,
    /// The replicas of the workload that the cell can hold, including its current ones.
    pub capacity: Vec<u64>,
    /// The cell's current replicas of the workload.
    pub previous: Vec<u64>,
    /// The reason, if any, why the cell must not get replicas.
    pub exclusions: Vec<Option<Exclusion>>,
    /// Whether the cell's nodes exist or are assumed to. It is false for nodes that an autoscaler would add.
    pub there: Vec<bool>,
    /// Whether the cell matches the pods' node selector and required node affinity.
    pub accepted: Vec<bool>,
    /// Whether the pods tolerate the cell's taints.
    pub tolerated: Vec<bool>,
    /// One entry per cluster: whether its agent reported the cell of every replica.
    pub told: Vec<bool>,
}

/// Divides `total` in proportion to `weights`. No part exceeds its weight unless `total` exceeds their sum.
fn apportion(total: u64, weights: &[u64]) -> Vec<u64> {
    let sum: u128 = weights.iter().map(|&weight| u128::from(weight)).sum();
    if sum == 0 {
        return vec![0; weights.len()];
    }
    let part = |weight: u64| {
        let part = u128::from(total) * u128::from(weight) / sum;
        u64::try_from(part).unwrap_or(u64::MAX)
    };
    let mut parts: Vec<u64> = weights.iter().map(|&weight| part(weight)).collect();
    // Rounding down leaves less than one unit per part.
    let mut left = total - parts.iter().sum::<u64>();
    for (part, _) in parts
        .iter_mut()
        .zip(weights)
        .filter(|(_, weight)| **weight > 0)
    {
        let more = left.min(1);
        *part += more;
        left -= more;
    }
    parts
}

/// Divides `total` among cells so that those with the fewest replicas get it first. No cell gets more than it has `free`.
fn level_up(total: u64, replicas: &[u64], free: &[u64]) -> Vec<u64> {
    let parts = |level: u64| {
        (replicas.iter().zip(free)).map(move |(has, free)| level.saturating_sub(*has).min(*free))
    };
    let most = replicas.iter().copied().max().unwrap_or(0);
    // The search ends at the highest level that `total` fills.
    let (mut level, mut highest) = (0, most.saturating_add(total));
    while level < highest {
        let middle = level + (highest - level).div_ceil(2);
        if parts(middle).fold(0, u64::saturating_add) <= total {
            level = middle;
        } else {
            highest = middle - 1;
        }
    }
    let mut left = total - parts(level).sum::<u64>();
    (parts(level).zip(parts(level.saturating_add(1))))
        .map(|(part, next)| {
            let more = left.min(next - part);
            left -= more;
            part + more
        })
        .collect()
}

/// Assigns a cluster's `own` replicas to cells: first as reported in `seen`, and the rest evenly to the `open` cells, or to
/// all cells if none is open.
fn locate_replicas(own: u64, seen: &[u64], open: &[bool]) -> Vec<u64> {
    let known = seen
        .iter()
        .fold(0, |sum: u64, &seen| sum.saturating_add(seen));
    if known >= own {
        return apportion(own, seen);
    }
    let anywhere = !open.contains(&true);
    let weights: Vec<u64> = open
        .iter()
        .map(|&open| u64::from(open || anywhere))
        .collect();
    let rest = apportion(own - known, &weights);
    seen.iter()
        .zip(rest)
        .map(|(seen, rest)| seen + rest)
        .collect()
}

impl CellTable {
    /// Adds the cells of a cluster that has `own` replicas. Only the label keys in `labels` are copied to the cells.
    pub(crate) fn add(
        &mut self,
        candidate: &Candidate<'_>,
        own: u64,
        reported_pods: &[CellPods],
        labels: &[&str],
        node_filter: &mut NodeFilter<'_>,
    ) {
        let cluster = candidate.cluster;
        let before = self.nodes.len();
        let free_capacity = u64::try_from(candidate.available).unwrap_or(0);
        let is_reported = match cluster.topology.as_deref() {
            Some(topology) => self.add_cells(
                cluster,
                topology,
                (free_capacity, own),
                reported_pods,
                labels,
                node_filter,
            ),
            None => false,
        };
        // Replicas still count in a cluster that has lost all its nodes, or has no Ready node.
        if cluster.topology.is_none() || (self.nodes.len() == before && own > 0) {
            let free_capacity = if cluster.topology.is_none() {
                free_capacity
            } else {
                0
            };
            self.add_zones(cluster, free_capacity, own, labels);
        }
        self.told.push(is_reported);
    }

    /// Returns the replicas that agents report, per cell. Each cluster's count is divided like its assigned replicas.
    pub(crate) fn reported(&self, chosen: &[Candidate<'_>], seen: &[(&str, i64)]) -> Vec<u64> {
        let seen: HashMap<&str, i64> = seen.iter().copied().collect();
        let mut reported = vec![0; self.cluster.len()];
        for (at, candidate) in chosen.iter().enumerate() {
            let seen = seen.get(candidate.cluster.name.as_str()).copied();
            let seen = u64::try_from(seen.unwrap_or(0)).unwrap_or(0);
            let cells = (0..self.cluster.len()).filter(|&cell| self.cluster[cell] == at);
            let cells: Vec<usize> = cells.collect();
            let mut weights: Vec<u64> = cells.iter().map(|&cell| self.previous[cell]).collect();
            if weights.iter().all(|&weight| weight == 0) {
                weights = vec![1; cells.len()];
            }
            for (cell, replicas) in cells.into_iter().zip(apportion(seen, &weights)) {
                reported[cell] = replicas;
            }
        }
        reported
    }

    fn push(
        &mut self,
        cluster: &ClusterView,
        name: Option<&str>,
        own: &Labels,
        label_keys: &[&str],
    ) {
        let given = |value: &str| (!value.is_empty()).then(|| value.to_owned());
        let value = |key: &str| match key {
            CLUSTER => given(&cluster.name),
            PROVIDER => given(&cluster.provider),
            _ => {
                let region = || given(&cluster.region).filter(|_| key == REGION);
                let own = own.get(key).cloned();
                own.or_else(region)
                    .or_else(|| cluster.labels.get(key).cloned())
            }
        };
        let labels = label_keys
            .iter()
            .filter_map(|key| Some(((*key).to_owned(), value(key)?)));
        self.nodes.push(Node {
            name: name.map_or_else(
                || cluster.name.clone(),
                |name| format!("{}/{name}", cluster.name),
            ),
            labels: labels.collect(),
            taints: Vec::new(),
        });
        self.cluster.push(self.told.len());
    }

    fn add_zones(&mut self, cluster: &ClusterView, free_capacity: u64, own: u64, labels: &[&str]) {
        let count = cluster.zones.len().max(1);
        let even = vec![1; count];
        let (free_capacity, own) = (apportion(free_capacity, &even), apportion(own, &even));
        for at in 0..count {
            let zone = cluster.zones.get(at);
            let zone_label = zone.map(|zone| (ZONE.to_owned(), zone.clone()));
            self.push(
                cluster,
                zone.map(String::as_str),
                &zone_label.into_iter().collect(),
                labels,
            );
            // Capacity never falls below the current replicas, whatever the estimate says.
            self.capacity.push(free_capacity[at].max(own[at]));
            self.previous.push(own[at]);
            self.exclusions.push(None);
            self.there.push(true);
            self.accepted.push(true);
            self.tolerated.push(true);
        }
    }

    /// Adds a cluster's reported cells. Returns whether the agent reported the cell of every replica.
    fn add_cells(
        &mut self,
        cluster: &ClusterView,
        topology: &Topology,
        (available, own): (u64, u64),
        reported_pods: &[CellPods],
        labels: &[&str],
        node_filter: &mut NodeFilter<'_>,
    ) -> bool {
        let seen_in = |name: &str| {
            let pods = reported_pods.iter().find(|pods| pods.cell == name);
            pods.map_or(0, |pods| u64::try_from(pods.pods).unwrap_or(0))
        };
        // Skip cells that have no Ready node, no node that an autoscaler could add, and none of the workload's pods.
        let cells: Vec<_> = topology
            .cells
            .iter()
            .map(|cell| (cell, seen_in(&cell.name)))
            .filter(|(cell, seen)| cell.ready || cell.potential > 0 || *seen > 0)
            .collect();
        let (mut free_capacities, mut open) = (Vec::new(), Vec::new());
        let start = self.exclusions.len();
        for (cell, _) in &cells {
            let nodes = cluster.node_capacity().filter(|_| cell.potential == 0);
            let accepted = (nodes.and_then(|nodes| node_filter.selects_in_cell(nodes, &cell.name)))
                .unwrap_or_else(|| node_filter.accepts(topology, cell));
            let taint = node_filter.taint(cell);
            self.there.push(cell.potential == 0);
            self.accepted.push(accepted);
            self.tolerated.push(taint.is_none());
            let excluded = if accepted {
                taint.map(Exclusion::taint)
            } else {
                Some(Exclusion::Affinity)
            };
            open.push(excluded.is_none() && (cell.ready || cell.potential > 0));
            let free_capacity = match nodes {
                _ if excluded.is_some() => 0,
                Some(nodes) => node_filter.fit(nodes, Some(&cell.name), (&[], 0)),
                None => node_filter.room_of(cell),
            };
            // The pods of one replica may be in several cells, so each cell's part is rounded up.
            let pods = node_filter.pods_per_replica().unsigned_abs();
            free_capacities.push(u64::try_from(free_capacity).unwrap_or(0).div_ceil(pods));
            self.exclusions.push(excluded);
        }
        let seen: Vec<u64> = cells.iter().map(|(_, seen)| *seen).collect();
        let previous = locate_replicas(own, &seen, &open);
        // The cluster-wide estimate knows quotas and reservations, so it caps the sum over the cells.
        let fresh = available.saturating_sub(own);
        let total = |free: &[u64]| free.iter().copied().fold(0, u64::saturating_add);
        // It also counts the pods of a copy that the workload has left and could take over.
        if own == 0 && total(&free_capacities) < fresh {
            for at in (0..cells.len()).filter(|at| open[*at]) {
                free_capacities[at] = free_capacities[at].saturating_add(seen[at]);
            }
        }
        if total(&free_capacities) > fresh {
            free_capacities = level_up(fresh, &previous, &free_capacities);
        }
        for (at, (cell, _)) in cells.iter().enumerate() {
            self.push(cluster, Some(&cell.name), &cell.labels, labels);
            self.previous.push(previous[at]);
            self.capacity
                .push(previous[at].saturating_add(free_capacities[at]));
            // A taint or label change does not evict replicas that are already there.
            if previous[at] > 0 {
                self.exclusions[start + at] = None;
            }
        }
        own > 0 && seen.iter().sum::<u64>() == own
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_goes_to_the_cells_with_the_fewest_replicas() {
        for (total, replicas, free, expected) in [
            (0, [0, 0, 0], [9, 9, 9], [0, 0, 0]),
            (4, [0, 0, 0], [9, 9, 9], [2, 1, 1]),
            (3, [2, 0, 1], [9, 9, 9], [0, 2, 1]),
            (8, [2, 0, 1], [9, 1, 0], [7, 1, 0]),
        ] {
            assert_eq!(level_up(total, &replicas, &free), expected, "{total}");
        }
    }

    #[test]
    fn replicas_are_located_as_reported_and_the_rest_evenly_in_open_cells() {
        let table = [
            (0, vec![], vec![], vec![]),
            (5, vec![0, 0, 0], vec![true; 3], vec![2, 2, 1]),
            (5, vec![3, 2, 0], vec![true; 3], vec![3, 2, 0]),
            (6, vec![3, 2, 0], vec![false, false, true], vec![3, 2, 1]),
            (6, vec![3, 2, 0], vec![false; 3], vec![4, 2, 0]),
            (2, vec![3, 1, 0], vec![true; 3], vec![2, 0, 0]),
            (3, vec![3, 3, 0], vec![true; 3], vec![2, 1, 0]),
        ];
        for (own, seen, open, expected) in table {
            assert_eq!(
                locate_replicas(own, &seen, &open),
                expected,
                "{own} of {seen:?}"
            );
        }
    }
}
