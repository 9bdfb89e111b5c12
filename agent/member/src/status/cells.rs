//! Groups nodes into cells (nodes with equal topology labels, taints and schedulability), and counts workloads' pods per cell.

use std::collections::{BTreeMap, HashMap};

use evenkeel_shared::{
    cluster::ResourceList,
    quantity::Quantity,
    topology::{Cell, ClusterTopologySpec, MAX_CELLS},
    work::CellPods,
};
use k8s_openapi::api::core::v1::Taint;
use sha2::{Digest, Sha256};

use super::{
    cache::NodePodCache,
    items::{NodeProfile, Phase, WorkloadId},
    summary::add_scaled,
};

const PODS: &str = "pods";

/// The topology and pod locations computed from one snapshot of the cache.
#[derive(Debug, Default)]
pub(crate) struct TopologySnapshot {
    pub topology: ClusterTopologySpec,
    /// The pod counts of each requested workload, sorted by cell. A workload without scheduled pods has no entry.
    pub pods: HashMap<WorkloadId, Vec<CellPods>>,
}

/// Groups the nodes into cells, and locates the pods of the workloads that `is_requested` selects. Also returns the index of the cell
/// for each node profile id.
pub(super) fn compute_topology(
    cache: &NodePodCache,
    is_requested: impl Fn(WorkloadId) -> bool,
) -> (TopologySnapshot, HashMap<u32, usize>) {
    let mut sizes = HashMap::<u32, usize>::new();
    for node in cache.nodes() {
        *sizes.entry(node.looks).or_default() += 1;
    }
    let Grouping {
        labels,
        mut cells,
        cell_of_profile,
        omitted,
    } = group_nodes(cache, &sizes);
    for node in cache.nodes() {
        let Some(&cell) = cell_of_profile.get(&node.looks) else {
            continue;
        };
        let cell = &mut cells[cell];
        cell.nodes += 1;
        if node.ready {
            cell.ready += 1;
            add_scaled(&mut cell.allocatable, node.allocatable, 1);
        }
    }
    // Many pods in a cell have equal requests, so each distinct request is multiplied and added once.
    let mut request_counts = HashMap::<(usize, u32), u32>::new();
    let mut locations = HashMap::<WorkloadId, BTreeMap<usize, i32>>::new();
    for pod in cache.residents() {
        let Some(node) = cache.node(pod.node) else {
            continue;
        };
        let Some(&cell) = cell_of_profile.get(&node.looks) else {
            continue;
        };
        if node.ready {
            *request_counts.entry((cell, pod.requests)).or_default() += 1;
        }
        if pod.phase == Phase::Active && is_requested(pod.subject) {
            let cells = locations.entry(pod.subject).or_default();
            *cells.entry(cell).or_default() += 1;
        }
    }
    for ((cell, requests), pods) in request_counts {
        let requested = &mut cells[cell].requested;
        if let Some(requests) = cache.requests(requests) {
            add_scaled(requested, requests, pods);
        }
        *requested.entry(PODS.to_owned()).or_default() += Quantity::from_units(pods.into());
    }
    let pods = locations.into_iter().map(|(subject, counts)| {
        let counts = counts.into_iter().map(|(cell, pods)| CellPods {
            cell: cells[cell].name.clone(),
            pods,
        });
        (subject, counts.collect())
    });
    let snapshot = TopologySnapshot {
        pods: pods.collect(),
        topology: ClusterTopologySpec {
            capacity: None,
            node_labels: labels,
            cells,
            omitted_nodes: i32::try_from(omitted).unwrap_or(i32::MAX),
        },
    };
    (snapshot, cell_of_profile)
}

struct Grouping {
    labels: Vec<String>,
    /// The cells, sorted by name, with their counts and resources still empty.
    cells: Vec<Cell>,
    /// The index in `cells` for each node profile id.
    cell_of_profile: HashMap<u32, usize>,
    omitted: usize,
}

/// Assigns node profiles to cells. If there are too many cells, labels are dropped, the least significant first. If that is not
/// enough, the smallest cells are omitted.
fn group_nodes(cache: &NodePodCache, sizes: &HashMap<u32, usize>) -> Grouping {
    let mut labels: Vec<String> = cache.labels().map(str::to_owned).collect();
    let mut groups = loop {
        let mut groups = BTreeMap::<NodeProfile, Vec<u32>>::new();
        for &id in sizes.keys() {
            let Some(profile) = cache.looks(id) else {
                continue;
            };
            let mut profile = profile.clone();
            profile.labels.retain(|key, _| labels.contains(key));
            groups.entry(profile).or_default().push(id);
        }
        if groups.len() <= MAX_CELLS || labels.pop().is_none() {
            break groups.into_iter().collect::<Vec<_>>();
        }
    };
    let size = |ids: &[u32]| ids.iter().map(|id| sizes[id]).sum::<usize>();
    let mut omitted = 0;
    if groups.len() > MAX_CELLS {
        groups.sort_by_key(|(_, ids)| std::cmp::Reverse(size(ids)));
        omitted = groups.drain(MAX_CELLS..).map(|(_, ids)| size(&ids)).sum();
    }
    let mut named: Vec<_> = groups
        .into_iter()
        .map(|(profile, ids)| (name(&profile), profile, ids))
        .collect();
    named.sort_by(|a, b| a.0.cmp(&b.0));
    let mut cells = Vec::with_capacity(named.len());
    let mut cell_of_profile = HashMap::new();
    for (at, (name, profile, ids)) in named.into_iter().enumerate() {
        cell_of_profile.extend(ids.into_iter().map(|id| (id, at)));
        let taints = profile
            .taints
            .into_iter()
            .map(|(key, value, effect)| Taint {
                key,
                effect,
                value: (!value.is_empty()).then_some(value),
                time_added: None,
            });
        cells.push(Cell {
            name,
            taints: taints.collect(),
            labels: profile.labels,
            unschedulable: profile.unschedulable,
            ..Cell::default()
        });
    }
    Grouping {
        labels,
        cells,
        cell_of_profile,
        omitted,
    }
}

/// Returns a cell's name: its zone or region for readability, and a hash that makes the name unique and stable.
fn name(profile: &NodeProfile) -> String {
    const LOCATION_LABELS: [&str; 2] = [
        "topology.kubernetes.io/zone",
        "topology.kubernetes.io/region",
    ];
    let mut locations = LOCATION_LABELS
        .iter()
        .filter_map(|key| profile.labels.get(*key));
    let mut name = locations.next().map_or("nodes", String::as_str).to_owned();
    let mut hash = Sha256::new();
    let mut part = |text: &str| {
        hash.update(text.len().to_le_bytes());
        hash.update(text);
    };
    for (key, value) in &profile.labels {
        part(key);
        part(value);
    }
    part("");
    for (key, value, effect) in &profile.taints {
        part(key);
        part(value);
        part(effect);
    }
    part(if profile.unschedulable { "off" } else { "on" });
    name.push('-');
    name.push_str(&hex::encode(&hash.finalize()[..4]));
    name
}

/// The change in a cell's requests, in percent of its allocatable resources, above which the topology is written again.
const REQUEST_CHANGE_PERCENT: i128 = 5;

/// Returns whether the new topology differs enough from the published one to affect scheduling. Every change counts, except
/// for small changes in requests.
pub(crate) fn is_significant_change(
    before: &ClusterTopologySpec,
    now: &ClusterTopologySpec,
) -> bool {
    let same = before.node_labels == now.node_labels
        && before.omitted_nodes == now.omitted_nodes
        && before.cells.len() == now.cells.len();
    let differs = |(before, now): (&Cell, &Cell)| {
        // The name is a hash of the cell's labels, taints and schedulability.
        before.name != now.name
            || (before.nodes, before.ready) != (now.nodes, now.ready)
            || before.allocatable != now.allocatable
            || requests_changed(&now.allocatable, &before.requested, &now.requested)
    };
    !same || before.cells.iter().zip(&now.cells).any(differs)
}

fn requests_changed(allocatable: &ResourceList, before: &ResourceList, now: &ResourceList) -> bool {
    let amount = |list: &ResourceList, name: &str| list.get(name).map_or(0, Quantity::nanos);
    allocatable.iter().any(|(name, all)| {
        let (before, now) = (amount(before, name), amount(now, name));
        let all = all.nanos();
        let is_full = |used: i128| used >= all;
        is_full(before) != is_full(now) || (before - now).abs() > all / 100 * REQUEST_CHANGE_PERCENT
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn node(cache: &mut NodePodCache, name: &str, ready: bool, labels: &Value, spec: &Value) {
        let ready = if ready { "True" } else { "False" };
        let node = serde_json::from_value(json!({
            "metadata": {"name": name, "labels": labels}, "spec": spec,
            "status": {"allocatable": {"cpu": "4", "pods": "10"}, "conditions": [{"type": "Ready", "status": ready}]},
        }));
        cache.put_node(node.unwrap());
    }

    fn pod(cache: &mut NodePodCache, name: &str, node: &str, change: &Value) {
        let mut pod = json!({
            "metadata": {"uid": name, "name": name, "namespace": "n",
                "ownerReferences": [{"kind": "StatefulSet", "name": "db", "controller": true}]},
            "spec": {"nodeName": node, "containers": [{"resources": {"requests": {"cpu": "500m"}}}]},
        });
        for (field, value) in change.as_object().unwrap() {
            pod["metadata"][field] = value.clone();
        }
        cache.put_pod(&serde_json::from_value(pod).unwrap());
    }

    fn zone(name: &str) -> Value {
        json!({"topology.kubernetes.io/zone": name, "kubernetes.io/arch": "amd64", "kubernetes.io/hostname": "x"})
    }

    #[test]
    fn nodes_with_the_same_profile_form_a_cell() {
        let mut cache = NodePodCache::default();
        node(&mut cache, "a1", true, &zone("a"), &json!({}));
        node(&mut cache, "a2", false, &zone("a"), &json!({}));
        node(&mut cache, "b1", true, &zone("b"), &json!({}));
        node(
            &mut cache,
            "b2",
            true,
            &zone("b"),
            &json!({"unschedulable": true}),
        );
        pod(&mut cache, "p1", "a1", &json!({}));
        pod(&mut cache, "p2", "a2", &json!({}));
        pod(
            &mut cache,
            "p3",
            "b1",
            &json!({"deletionTimestamp": "2026-01-01T00:00:00Z"}),
        );
        pod(&mut cache, "p4", "b1", &json!({"ownerReferences": null}));
        let db = WorkloadId::new("n", "StatefulSet", "db");
        let found = compute_topology(&cache, |subject| subject == db).0;
        let cells = &found.topology.cells;
        let shown: Vec<_> = cells
            .iter()
            .map(|cell| {
                let zone = cell.labels["topology.kubernetes.io/zone"].as_str();
                let sum = |list: &ResourceList| {
                    let texts: Vec<_> = list
                        .iter()
                        .map(|(name, all)| format!("{name}={all}"))
                        .collect();
                    texts.join(" ")
                };
                assert!(cell.name.starts_with(&format!("{zone}-")));
                (
                    zone,
                    cell.unschedulable,
                    cell.nodes,
                    cell.ready,
                    sum(&cell.allocatable),
                    sum(&cell.requested),
                )
            })
            .collect();
        let mut shown = shown;
        shown.sort();
        assert_eq!(
            shown,
            [
                (
                    "a",
                    false,
                    2,
                    1,
                    "cpu=4 pods=10".into(),
                    "cpu=500m pods=1".into()
                ),
                (
                    "b",
                    false,
                    1,
                    1,
                    "cpu=4 pods=10".into(),
                    "cpu=1 pods=2".into()
                ),
                ("b", true, 1, 1, "cpu=4 pods=10".into(), String::new()),
            ]
        );
        let in_a = cells
            .iter()
            .find(|cell| cell.name.starts_with("a-"))
            .unwrap();
        let expected = CellPods {
            cell: in_a.name.clone(),
            pods: 2,
        };
        assert_eq!(found.pods, HashMap::from([(db, vec![expected])]));
    }

    #[test]
    fn there_are_never_too_many_cells() {
        let mut cache = NodePodCache::with_labels(vec!["kubernetes.io/hostname".into()]);
        for number in 0..3 * MAX_CELLS {
            let mut labels = zone(["a", "b", "c"][number % 3]);
            labels["kubernetes.io/hostname"] = number.to_string().into();
            node(&mut cache, &number.to_string(), true, &labels, &json!({}));
        }
        let topology = compute_topology(&cache, |_| false).0.topology;
        assert_eq!(topology.cells.len(), 3);
        let given_up = ["kubernetes.io/hostname", "node.kubernetes.io/instance-type"];
        assert!(
            topology
                .node_labels
                .iter()
                .all(|key| !given_up.contains(&key.as_str()))
        );
        // Taints are never dropped, because pods that do not tolerate them cannot run in the cell.
        for number in 0..2 * MAX_CELLS {
            let taint = json!({"taints": [{"key": "owner", "value": number.to_string(), "effect": "NoSchedule"}]});
            node(&mut cache, &format!("t{number}"), true, &zone("a"), &taint);
        }
        let topology = compute_topology(&cache, |_| false).0.topology;
        assert_eq!(topology.cells.len(), MAX_CELLS);
        let kept: i32 = topology.cells.iter().map(|cell| cell.nodes).sum();
        assert_eq!(
            kept + topology.omitted_nodes,
            i32::try_from(5 * MAX_CELLS).unwrap()
        );
        assert!(
            topology.cells.iter().any(|cell| cell.nodes > 1),
            "the largest cells are kept"
        );
        assert!(evenkeel_shared::topology::validate(&topology).is_empty());
    }

    #[test]
    fn a_small_change_in_requests_is_not_significant() {
        let mut cache = NodePodCache::default();
        for number in 0..10 {
            node(
                &mut cache,
                &number.to_string(),
                true,
                &zone("a"),
                &json!({}),
            );
        }
        let topology_of = |cache: &NodePodCache| compute_topology(cache, |_| false).0.topology;
        let before = topology_of(&cache);
        pod(&mut cache, "p0", "0", &json!({}));
        assert!(!is_significant_change(&before, &topology_of(&cache)));
        for number in 1..6 {
            pod(&mut cache, &format!("p{number}"), "0", &json!({}));
        }
        assert!(
            is_significant_change(&before, &topology_of(&cache)),
            "3 of 40 CPUs"
        );
        let before = topology_of(&cache);
        node(&mut cache, "0", false, &zone("a"), &json!({}));
        assert!(is_significant_change(&before, &topology_of(&cache)));
        node(&mut cache, "0", true, &zone("b"), &json!({}));
        assert!(is_significant_change(&before, &topology_of(&cache)));
    }
}
