//! Computes the Cluster's `nodeSummary` and `resourceSummary` from the node and pod cache.

use std::collections::HashSet;

use evenkeel_shared::{
    cluster::{AllocatableModeling, NodeSummary, ResourceList, ResourceModel, ResourceSummary},
    quantity::Quantity,
};

use super::cache::{NodePodCache, PodGroup, ResourceAmounts};

const PODS: &str = "pods";

/// Counts all nodes and the ready nodes.
pub fn node_summary(cache: &NodePodCache) -> NodeSummary {
    let count = |number: usize| i32::try_from(number).unwrap_or(i32::MAX);
    NodeSummary {
        total_num: count(cache.node_count()),
        ready_num: count(cache.nodes().filter(|node| node.ready).count()),
    }
}

/// Sums the nodes' allocatable resources and the requests of scheduled and unscheduled pods, and counts nodes per resource model
/// grade. Terminated pods are ignored, and every other pod requests one of `pods`.
pub fn resource_summary(cache: &NodePodCache, models: &[ResourceModel]) -> ResourceSummary {
    let mut allocatable = ResourceList::new();
    for node in cache.nodes() {
        add_scaled(&mut allocatable, node.allocatable, 1);
    }
    let mut allocated = ResourceList::new();
    let mut allocating = ResourceList::new();
    let mut grades = GradeCounter::new(cache, models);
    for group in cache.groups() {
        if let Some(node) = group.node {
            add_group(&mut allocated, &group);
            grades.add_pods(node, &group);
        } else {
            add_group(&mut allocating, &group);
        }
    }
    ResourceSummary {
        allocatable,
        allocating,
        allocated,
        allocatable_modelings: grades.into_counts(),
    }
}

/// Replaces a summary that the control plane would reject by an empty one. A Node with absurd values then costs its cluster
/// the capacity, and not the whole status.
pub(crate) fn plausible(summary: ResourceSummary) -> ResourceSummary {
    match evenkeel_shared::validate::capacity::resource_summary(&summary).first() {
        None => summary,
        Some(error) => {
            tracing::warn!(%error, "the member's Nodes report implausible resources, so no capacity is reported");
            ResourceSummary::default()
        }
    }
}

pub(super) fn add_scaled(sum: &mut ResourceList, amounts: &ResourceAmounts, times: u32) {
    for (name, amount) in amounts.iter() {
        let amount = amount.times(times);
        match sum.get_mut(name) {
            Some(total) => *total += amount,
            None => {
                sum.insert(name.to_owned(), amount);
            }
        }
    }
}

fn add_group(sum: &mut ResourceList, group: &PodGroup<'_>) {
    add_scaled(sum, group.requests, group.pods);
    *sum.entry(PODS.to_owned()).or_default() += Quantity::from_units(i64::from(group.pods));
}

/// Counts the nodes in each resource model grade. A node that cannot fit another pod has no grade, and does not affect the other
/// nodes. Pod groups arrive sorted by node, so requests are summed for one node at a time.
struct GradeCounter<'a> {
    cache: &'a NodePodCache,
    models: &'a [ResourceModel],
    counts: Vec<AllocatableModeling>,
    graded: HashSet<u32>,
    current_node: Option<(u32, ResourceList)>,
}

impl<'a> GradeCounter<'a> {
    fn new(cache: &'a NodePodCache, models: &'a [ResourceModel]) -> Self {
        Self {
            cache,
            models,
            counts: models
                .iter()
                .map(|model| AllocatableModeling {
                    grade: model.grade,
                    count: 0,
                })
                .collect(),
            graded: HashSet::new(),
            current_node: None,
        }
    }

    fn add_pods(&mut self, node: u32, group: &PodGroup<'_>) {
        if self.models.is_empty() {
            return;
        }
        if self
            .current_node
            .as_ref()
            .is_none_or(|(other, _)| *other != node)
        {
            self.finish_node();
        }
        let (_, used) = self
            .current_node
            .get_or_insert_with(|| (node, ResourceList::new()));
        add_group(used, group);
    }

    /// Grades the current node, after its last pod group.
    fn finish_node(&mut self) {
        if let Some((node, used)) = self.current_node.take()
            && let Some(node) = self.cache.node(node)
        {
            self.graded.insert(node.id);
            self.count(node.allocatable, &used);
        }
    }

    fn count(&mut self, allocatable: &ResourceAmounts, used: &ResourceList) {
        if let Some(class) = grade_index(allocatable, used, self.models) {
            self.counts[class].count += 1;
        }
    }

    fn into_counts(mut self) -> Vec<AllocatableModeling> {
        self.finish_node();
        let nothing = ResourceList::new();
        for node in self.cache.nodes() {
            if !self.graded.contains(&node.id) {
                self.count(node.allocatable, &nothing);
            }
        }
        self.counts
    }
}

/// Returns the index of a node's grade: the highest one that each free resource reaches, and of those the lowest. Returns `None`
/// if the node cannot fit another pod.
fn grade_index(
    allocatable: &ResourceAmounts,
    used: &ResourceList,
    models: &[ResourceModel],
) -> Option<usize> {
    let free = |name: &str| {
        let all = allocatable
            .iter()
            .find(|(other, _)| *other == name)
            .map_or(Quantity::ZERO, |(_, amount)| amount);
        all.minus(used.get(name).copied().unwrap_or_default())
    };
    if free(PODS) <= Quantity::ZERO {
        return None;
    }
    let reached = |name: &str, free: Quantity| {
        models
            .iter()
            .rposition(|model| {
                model
                    .ranges
                    .iter()
                    .any(|range| range.name == name && range.min <= free)
            })
            .unwrap_or(0)
    };
    models
        .first()?
        .ranges
        .iter()
        .map(|range| reached(&range.name, free(&range.name)))
        .min()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn models() -> Vec<ResourceModel> {
        let ranges = |cpu: [&str; 2], memory: [&str; 2]| {
            json!([
                {"name": "cpu", "min": cpu[0], "max": cpu[1]},
                {"name": "memory", "min": memory[0], "max": memory[1]},
            ])
        };
        serde_json::from_value(json!([
            {"grade": 0, "ranges": ranges(["0", "1"], ["0", "4Gi"])},
            {"grade": 1, "ranges": ranges(["1", "2"], ["4Gi", "16Gi"])},
            {"grade": 2, "ranges": ranges(["2", "100"], ["16Gi", "1Ti"])},
        ]))
        .unwrap()
    }

    fn node(cache: &mut NodePodCache, name: &str, cpu: &str, memory: &str, pods: u32) {
        cache.put_node(
            serde_json::from_value(json!({
                "metadata": {"name": name},
                "status": {"allocatable": {"cpu": cpu, "memory": memory, "pods": pods.to_string()}},
            }))
            .unwrap(),
        );
    }

    fn pod(cache: &mut NodePodCache, name: &str, node: Option<&str>, cpu: &str) {
        cache.put_pod(
            &serde_json::from_value(json!({
                "metadata": {"uid": name},
                "spec": {"nodeName": node, "containers": [{"resources": {"requests": {"cpu": cpu}}}]},
            }))
            .unwrap(),
        );
    }

    fn text(list: &ResourceList) -> String {
        let parts: Vec<_> = list.iter().map(|(n, q)| format!("{n}={q}")).collect();
        parts.join(" ")
    }

    #[test]
    fn sums() {
        let mut cache = NodePodCache::default();
        node(&mut cache, "a", "4", "8Gi", 10);
        node(&mut cache, "b", "3500m", "8Gi", 10);
        pod(&mut cache, "p1", Some("a"), "250m");
        pod(&mut cache, "p2", Some("a"), "250m");
        pod(&mut cache, "p3", Some("gone"), "1");
        pod(&mut cache, "p4", None, "2");
        let summary = resource_summary(&cache, &[]);
        assert_eq!(text(&summary.allocatable), "cpu=7500m memory=16Gi pods=20");
        assert_eq!(text(&summary.allocated), "cpu=1500m pods=3");
        assert_eq!(text(&summary.allocating), "cpu=2 pods=1");
        assert_eq!(summary.allocatable_modelings, []);
    }

    /// Karmada issue 7757: a node that cannot fit another pod must not stop the remaining nodes from being counted.
    #[test]
    fn one_full_node_hides_no_other() {
        let mut cache = NodePodCache::default();
        node(&mut cache, "full", "8", "64Gi", 1);
        pod(&mut cache, "p", Some("full"), "1");
        node(&mut cache, "small", "1", "2Gi", 10);
        node(&mut cache, "lopsided", "64", "4Gi", 10);
        node(&mut cache, "large", "64", "512Gi", 10);
        node(&mut cache, "overcommitted", "1", "64Gi", 10);
        pod(&mut cache, "q", Some("overcommitted"), "3");
        let counts: Vec<_> = resource_summary(&cache, &models())
            .allocatable_modelings
            .iter()
            .map(|class| (class.grade, class.count))
            .collect();
        assert_eq!(counts, [(0, 2), (1, 1), (2, 1)]);
    }

    #[test]
    fn readiness_is_counted_and_empty_is_zero() {
        assert_eq!(
            node_summary(&NodePodCache::default()),
            NodeSummary {
                total_num: 0,
                ready_num: 0
            }
        );
        let empty = resource_summary(&NodePodCache::default(), &models());
        assert!(empty.allocatable.is_empty());
        assert_eq!(empty.allocatable_modelings.len(), 3);
    }
}
