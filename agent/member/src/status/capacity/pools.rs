//! Groups the Ready nodes of each cell by their other labels, so that the scheduler can evaluate any node selector.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use evenkeel_shared::{
    capacity::{CapacityReport, MAX_LABEL_BYTES, MAX_POOLS, NodePool},
    topology::ClusterTopologySpec,
};

use crate::status::{
    cache::{NodePodCache, NodeView},
    items::NodeProfile,
};

/// A label with more values tells nodes apart, and not pools.
const MAX_VALUES: usize = 32;
/// The most keys in `unknownLabels`.
const MAX_UNKNOWN_LABELS: usize = 16;

/// The cell, the labels and the conditions of a pool.
type PoolKey<'a> = (usize, Vec<(&'a str, &'a str)>, Vec<&'a str>);

/// Returns a report with its labels and its pools, which have no rows yet, and the nodes in the order of their names, each with the
/// index of its pool. If the limits are exceeded, labels are left out, those with the most values first.
pub(super) fn group<'a>(
    cache: &'a NodePodCache,
    topology: &ClusterTopologySpec,
    cells: &HashMap<u32, usize>,
) -> (CapacityReport, Vec<(NodeView<'a>, usize)>) {
    let (mut nodes, mut profiles) = (Vec::new(), HashMap::<(usize, u32), &NodeProfile>::new());
    for node in cache.nodes().filter(|node| node.ready) {
        if let Some((&cell, (name, id, profile))) =
            cells.get(&node.looks).zip(cache.pool_of(node.id))
        {
            profiles.insert((cell, id), profile);
            nodes.push((name, node, (cell, id)));
        }
    }
    nodes.sort_by_key(|(name, ..)| *name);
    let mut values = BTreeMap::<&str, BTreeSet<Option<&str>>>::new();
    for key in profiles.values().flat_map(|profile| profile.labels.keys()) {
        if !topology.node_labels.contains(key) && !values.contains_key(key.as_str()) {
            let all = profiles
                .values()
                .map(|profile| profile.labels.get(key).map(String::as_str));
            values.insert(key, all.collect());
        }
    }
    let mut keys: Vec<_> = values.keys().copied().collect();
    keys.sort_by_key(|key| values[key].len());
    let mut kept = keys.partition_point(|key| values[key].len() <= MAX_VALUES);
    loop {
        let (common, varying) =
            keys[..kept].split_at(keys[..kept].partition_point(|key| values[key].len() == 1));
        let key_of = |cell: usize, profile: &'a NodeProfile| -> PoolKey<'a> {
            let label = |key: &&'a str| Some((*key, profile.labels.get(*key)?.as_str()));
            let conditions = profile.taints.iter().map(|(key, ..)| key.as_str());
            (
                cell,
                varying.iter().filter_map(label).collect(),
                conditions.collect(),
            )
        };
        let pool_keys: HashMap<_, _> = (profiles
            .iter()
            .map(|(id, profile)| (*id, key_of(id.0, profile))))
        .collect();
        let pools: Vec<_> = pool_keys
            .values()
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect();
        let format = |(key, value): &(&str, &str)| format!("{key}={value}");
        let common = (common.iter()).filter_map(|key| Some((*key, (*values[key].first()?)?)));
        let unknown = match &keys[kept..] {
            few if few.len() <= MAX_UNKNOWN_LABELS => few,
            _ => &["*"],
        };
        let mut report = CapacityReport {
            labels: common.map(|label| format(&label)).collect(),
            unknown_labels: unknown.iter().map(ToString::to_string).collect(),
            pools: (pools.iter())
                .map(|(cell, labels, conditions)| NodePool {
                    cell: i32::try_from(*cell).unwrap_or(i32::MAX),
                    labels: labels.iter().map(format).collect(),
                    conditions: conditions.iter().map(ToString::to_string).collect(),
                    free: Vec::new(),
                })
                .collect(),
            ..CapacityReport::default()
        };
        let labels = (report.pools.iter().flat_map(|pool| &pool.labels))
            .chain(&report.labels)
            .chain(&report.unknown_labels);
        let fits = pools.len() <= MAX_POOLS / 2
            && labels.map(String::len).sum::<usize>() <= MAX_LABEL_BYTES;
        if fits || kept == 0 {
            report.pools.truncate(MAX_POOLS);
            let pool_of = |id| {
                pools
                    .binary_search(&&pool_keys[id])
                    .ok()
                    .filter(|pool| *pool < MAX_POOLS)
            };
            let nodes = nodes
                .iter()
                .filter_map(|(_, node, id)| Some((*node, pool_of(id)?)));
            return (report, nodes.collect());
        }
        kept -= kept.div_ceil(10);
    }
}
