//! Keeps each cluster's node topology in the Cluster cache. It combines the cells (groups of equivalent nodes) that the agent
//! reports with the node pools of a hosted cluster that are scaled to zero. Nodes that its spec removes do not count.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_hosted::{
    cells::{self, cells, pool_label},
    reconcile::shrinking_pools,
};
use evenkeel_placement::{
    capacity::{nodes::NodeCapacity, shrink::Shrink},
    topology::{Cell, Topology},
};
use evenkeel_runtime::Runtime;
use evenkeel_shared::{
    hosted::Provider,
    topology::{ClusterTopology, ClusterTopologySpec},
};
use evenkeel_store::{Event, Key, Resource, Store};
use serde::Deserialize;
use serde_json::Value;

use super::fleet::Fleet;
use crate::clock;

/// The number of pods that a future node is assumed to hold: the kubelet's default `maxPods`.
const DEFAULT_MAX_PODS: u64 = 110;

/// Returns the store's resource for ClusterTopologies.
pub fn resource() -> Resource {
    Resource::new("topology.evenkeel.io", "clustertopologies")
}

/// Returns the store's resource for HostedClusters.
pub fn hosted() -> Resource {
    Resource::new("hosted.evenkeel.io", "hostedclusters")
}

/// Keeps the cached topologies in sync with the store until the runtime stops. Returns once the existing objects are loaded,
/// so that no workload is scheduled without its clusters' topologies.
pub async fn start(runtime: &Runtime, fleet: &Arc<Fleet>) {
    for resource in [self::resource(), hosted()] {
        let topologies = Arc::new(Topologies {
            store: runtime.store.clone(),
            fleet: Arc::clone(fleet),
        });
        let all = Arc::clone(&topologies);
        let changed = move |event: &Event| topologies.refresh(event.object.key.name());
        let resync = move || all.fleet.names().iter().for_each(|name| all.refresh(name));
        runtime.watch_with_resync(resource, changed, resync).await;
    }
}

struct Topologies {
    store: Store,
    fleet: Arc<Fleet>,
}

impl Topologies {
    /// Rebuilds a cluster's topology from the store.
    fn refresh(&self, name: &str) {
        let Some((spec, mut nodes)) = reported(&self.store, name) else {
            return self.fleet.set_nodes(name, None, None);
        };
        let stored = self.store.get(&Key::new(hosted(), None, name));
        let hosted: Value =
            (stored.and_then(|one| serde_json::from_slice(&one.json).ok())).unwrap_or_default();
        let mut pools = Vec::new();
        if let Some((provider, _)) = Provider::of(&hosted["spec"]) {
            let shrinking = shrinking_pools(&hosted, clock::now());
            let shrink = Shrink {
                label: pool_label(provider),
                pools: &shrinking,
                cells: &spec.cells,
            };
            if !shrinking.is_empty() {
                nodes = nodes.map(|nodes| shrink.apply(&nodes));
            }
            pools = pools_of(provider, &hosted);
            pools.retain(|cell| shrinking.get(&cell.pool) != Some(&0));
        }
        (self.fleet).set_nodes(name, Some(merge_empty_pools(&spec, &pools)), nodes);
    }
}

/// Returns a cluster's cells and the free resources of its nodes, as its agent reports them.
pub fn reported(
    store: &Store,
    cluster: &str,
) -> Option<(ClusterTopologySpec, Option<NodeCapacity>)> {
    let stored = store.get(&Key::new(resource(), None, cluster))?;
    let ClusterTopology { spec, .. } = serde_json::from_slice(&stored.json).ok()?;
    let nodes = NodeCapacity::of(&spec);
    Some((spec, nodes))
}

/// Returns the node pools of a HostedCluster, as last read from its cloud.
fn pools_of(provider: Provider, hosted: &Value) -> Vec<cells::Cell> {
    let status = &hosted["status"][provider.status_field()];
    let zones: BTreeMap<String, Vec<String>> =
        Deserialize::deserialize(&status["poolZones"]).unwrap_or_default();
    cells(provider, &status["upstreamSpec"], &zones)
}

/// Returns the reported topology plus one cell per zone of every empty node pool that can scale up.
fn merge_empty_pools(spec: &ClusterTopologySpec, pools: &[cells::Cell]) -> Topology {
    let mut topology = Topology::of(spec);
    // Nodes belong to a pool if they match the pool's labels on every key that the agent reports.
    let has_nodes = |pool: &cells::Cell| {
        let matches_pool = |cell: &evenkeel_shared::topology::Cell| {
            let mut labels = pool.labels.iter();
            cell.nodes > 0
                && labels.all(|(key, value)| {
                    !spec.node_labels.contains(key) || cell.labels.get(key) == Some(value)
                })
        };
        spec.cells.iter().any(matches_pool)
    };
    let is_empty = |pool: &str| {
        let mut cells = pools.iter().filter(|cell| cell.pool == pool);
        cells.all(|cell| match cell.wanted {
            Some(nodes) => nodes == 0,
            None => !has_nodes(cell),
        })
    };
    for pool in pools {
        let max_nodes = pool.most.unwrap_or(0);
        if max_nodes == 0 || !is_empty(&pool.pool) {
            continue;
        }
        let potential = max_nodes.saturating_mul(DEFAULT_MAX_PODS);
        topology.cells.push(Cell {
            name: format!("{}/{}", pool.pool, pool.zone),
            labels: pool.labels.clone(),
            taints: pool.taints.clone(),
            potential: i64::try_from(potential).unwrap_or(i64::MAX),
            ..Cell::default()
        });
    }
    topology
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn empty_pool_adds_cells_if_it_can_scale_up() {
        let zone = "topology.kubernetes.io/zone";
        let spec: ClusterTopologySpec = serde_json::from_value(json!({
            "nodeLabels": [zone],
            "cells": [{"name": "a-1", "labels": {zone: "a"}, "nodes": 2, "ready": 2}],
        }))
        .unwrap();
        let group = |name: &str, desired: u64, max_nodes: u64| json!({"nodegroupName": name, "desiredSize": desired, "maxSize": max_nodes});
        let pool = |name: &str, location: &str, max_nodes: u64| {
            let scaling = json!({"enabled": max_nodes > 0, "maxNodeCount": max_nodes});
            json!({"name": name, "locations": [location], "autoscaling": scaling})
        };
        let zones = BTreeMap::from([
            ("here".to_owned(), vec!["a".to_owned()]),
            ("there".to_owned(), vec!["b".to_owned(), "c".to_owned()]),
        ]);
        let table = [
            (
                Provider::Eks,
                json!({"nodeGroups": [group("here", 2, 3), group("there", 0, 2)]}),
                vec!["there/b", "there/c"],
            ),
            (
                Provider::Eks,
                json!({"nodeGroups": [group("there", 1, 2)]}),
                vec![],
            ),
            (
                Provider::Gke,
                json!({"nodePools": [pool("p", "a", 2), pool("q", "b", 2), pool("r", "c", 0)]}),
                vec!["q/b"],
            ),
            (Provider::Gke, json!({}), vec![]),
        ];
        for (provider, upstream, expected) in table {
            let topology = merge_empty_pools(&spec, &cells(provider, &upstream, &zones));
            let names: Vec<&str> = topology
                .cells
                .iter()
                .map(|cell| cell.name.as_str())
                .collect();
            assert_eq!(names, [vec!["a-1"], expected].concat(), "{upstream}");
            for cell in &topology.cells[1..] {
                assert_eq!((cell.potential, cell.ready), (220, false));
            }
        }
    }
}
