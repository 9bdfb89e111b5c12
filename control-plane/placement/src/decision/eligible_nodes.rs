//! Filters a cluster's cells by node selector, node affinity and taints, and estimates the capacity of those that pass.
//!
//! A requirement on a label that the agent does not report excludes no node, and is left to the member's scheduler.

use evenkeel_shared::{binding::ReplicaRequirements, taint};
use k8s_openapi::api::core::v1::{
    Affinity, NodeAffinity as Given, NodeSelector, NodeSelectorTerm, PodSpec, Taint, Toleration,
};

use crate::{
    capacity,
    capacity::{ReplicaRequests, ReservedCapacity, fit::Needs},
    fleet::ClusterView,
    topology::{Cell, Topology},
    topology_spread::affinity::NodeAffinity,
};

/// Of Kubernetes' own labels, only this one tells a pool from the others of its zone.
const INSTANCE_TYPE: &str = "node.kubernetes.io/instance-type";

/// The node requirements of a workload's pods.
#[derive(Debug)]
pub(crate) struct NodeFilter<'a> {
    requirements: Option<&'a ReplicaRequirements>,
    pub(crate) replica: ReplicaRequests<'a>,
    pub(crate) needs: Needs<'a>,
    tolerations: &'a [Toleration],
    /// The label keys used by the node selector and the required node affinity.
    labels: Vec<&'a str>,
    /// A cache of the affinity that remains for each set of unreported label keys. Most cells share one set.
    affinity_cache: Vec<(Vec<&'a str>, NodeAffinity)>,
}

impl<'a> NodeFilter<'a> {
    /// Creates the filter from the requirements of one replica.
    pub(crate) fn new(needs: Option<&'a ReplicaRequirements>) -> Self {
        let claim = needs.and_then(|needs| needs.node_claim.as_ref());
        let terms = claim
            .and_then(|claim| claim.hard_node_affinity.as_ref())
            .map_or(&[][..], |affinity| &affinity.node_selector_terms);
        let expressions = terms
            .iter()
            .flat_map(|term| term.match_expressions.iter().flatten())
            .map(|expression| expression.key.as_str());
        let selector = claim.map(|claim| claim.node_selector.keys().map(String::as_str));
        let mut labels: Vec<&str> = selector.into_iter().flatten().chain(expressions).collect();
        labels.sort_unstable();
        labels.dedup();
        Self {
            requirements: needs,
            replica: ReplicaRequests::new(needs),
            needs: Needs::new(needs.map(|needs| &needs.resource_request)),
            tolerations: claim.map_or(&[], |claim| &claim.tolerations),
            labels,
            affinity_cache: Vec::new(),
        }
    }

    /// Returns whether a cell's labels, as far as they are reported, match the node selector and node affinity.
    pub(crate) fn accepts(&mut self, topology: &Topology, cell: &Cell) -> bool {
        self.matches(
            |label| topology.is_unknown(cell, label),
            |label| cell.labels.get(label),
        )
    }

    /// Returns whether nodes match the node selector and node affinity, as far as their labels are known.
    pub(crate) fn matches<'b>(
        &mut self,
        is_unknown: impl Fn(&str) -> bool,
        value: impl Fn(&str) -> Option<&'b String>,
    ) -> bool {
        if self.labels.is_empty() {
            return true;
        }
        let unknown = |label: &&str| is_unknown(label);
        let unknown: Vec<&str> = self.labels.iter().copied().filter(unknown).collect();
        let index = self
            .affinity_cache
            .iter()
            .position(|(labels, _)| *labels == unknown);
        let index = index.unwrap_or_else(|| {
            let affinity = self.affinity(&unknown);
            self.affinity_cache.push((unknown, affinity));
            self.affinity_cache.len() - 1
        });
        let labels =
            (self.labels.iter()).filter_map(|key| Some(((*key).to_owned(), value(key)?.clone())));
        self.affinity_cache[index].1.accepts(&labels.collect())
    }

    /// Builds the node affinity without the requirements on the `unknown` label keys.
    fn affinity(&self, unknown: &[&str]) -> NodeAffinity {
        let claim = self
            .requirements
            .and_then(|needs| needs.node_claim.as_ref());
        let Some(claim) = claim else {
            return NodeAffinity::default();
        };
        let is_known = |label: &str| !unknown.contains(&label);
        let selector = claim.node_selector.iter();
        let selector = selector.filter(|(label, _)| is_known(label));
        // Terms are ORed, so a term that uses only unreported labels may match any node and disables the affinity.
        let terms = claim.hard_node_affinity.as_ref().and_then(|affinity| {
            let terms = affinity.node_selector_terms.iter();
            terms
                .map(|term| known_part(term, is_known))
                .collect::<Option<Vec<_>>>()
        });
        NodeAffinity::new(&PodSpec {
            node_selector: Some(selector.map(|(k, v)| (k.clone(), v.clone())).collect()),
            affinity: terms.map(|terms| Affinity {
                node_affinity: Some(Given {
                    required_during_scheduling_ignored_during_execution: Some(NodeSelector {
                        node_selector_terms: terms,
                    }),
                    ..Given::default()
                }),
                ..Affinity::default()
            }),
            ..PodSpec::default()
        })
    }

    /// Returns the first taint of a cell that the pods do not tolerate.
    pub(crate) fn taint<'b>(&self, cell: &'b Cell) -> Option<&'b Taint> {
        self.first_untolerated(&cell.taints)
    }

    pub(crate) fn first_untolerated<'b>(&self, taints: &'b [Taint]) -> Option<&'b Taint> {
        taint::first_untolerated(taints, self.tolerations)
    }

    /// Returns how many replicas fit in a cell: on its Ready nodes, plus on nodes that an autoscaler would add.
    pub(crate) fn room_of(&mut self, cell: &Cell) -> i64 {
        let potential = self.potential_of(cell);
        capacity::available(Some(&cell.resources), &mut self.replica).saturating_add(potential)
    }

    pub(crate) fn pods_per_replica(&self) -> i64 {
        let pods = self
            .requirements
            .and_then(|replica| replica.pods_per_replica);
        pods.unwrap_or(1).max(1).into()
    }

    /// Returns how many pods fit on the nodes that an autoscaler would add to a pool.
    ///
    /// The pool does not say whether those nodes have a GPU or another extended resource. Pods that are meant for the pool show it.
    fn potential_of(&self, pool: &Cell) -> i64 {
        let requests = self
            .requirements
            .iter()
            .flat_map(|pod| &pod.resource_request);
        let mut extended =
            requests.filter(|(name, amount)| name.contains('/') && amount.nanos() > 0);
        let selects_pool = self
            .labels
            .iter()
            .any(|label| pool.labels.contains_key(*label) && !label.contains("kubernetes.io/"))
            || (self.labels.contains(&INSTANCE_TYPE) && pool.labels.contains_key(INSTANCE_TYPE));
        let tolerates_pool = !pool.taints.is_empty() && self.taint(pool).is_none();
        if extended.next().is_some() && !selects_pool && !tolerates_pool {
            return 0;
        }
        pool.potential
    }

    /// Returns how many pods fit on the nodes that an autoscaler would add to a cluster.
    pub(crate) fn potential(&mut self, cluster: &ClusterView) -> i64 {
        let Some(topology) = &cluster.topology else {
            return 0;
        };
        let mut pods = 0_i64;
        for pool in topology.cells.iter().filter(|cell| cell.potential > 0) {
            if self.taint(pool).is_none() && self.accepts(topology, pool) {
                pods = pods.saturating_add(self.potential_of(pool));
            }
        }
        pods
    }

    /// Returns how many replicas fit on the eligible nodes of a cluster by its totals, after subtracting the capacity that is
    /// reserved for other workloads.
    pub(crate) fn room(
        &mut self,
        cluster: &ClusterView,
        reserved: Option<&ReservedCapacity>,
    ) -> i64 {
        let cluster_capacity =
            capacity::unreserved(cluster.resources.as_deref(), &mut self.replica, reserved);
        let Some(topology) = &cluster.topology else {
            return cluster_capacity;
        };
        let may_differ = !self.labels.is_empty()
            || (topology.cells.iter())
                .any(|cell| !cell.taints.is_empty() || cell.resources.node_size.is_some());
        if cluster_capacity == 0 || !may_differ {
            return cluster_capacity;
        }
        let mut eligible_capacity = 0_i64;
        for cell in topology.cells.iter().filter(|cell| cell.potential == 0) {
            if self.taint(cell).is_none() && self.accepts(topology, cell) {
                eligible_capacity = eligible_capacity.saturating_add(self.room_of(cell));
            }
        }
        // Pods that may use every node meet all reserved ones.
        if reserved.is_some()
            && self.labels.is_empty()
            && topology.cells.iter().all(|cell| cell.taints.is_empty())
        {
            let all = capacity::available(cluster.resources.as_deref(), &mut self.replica);
            eligible_capacity = (eligible_capacity - (all - cluster_capacity)).max(0);
        }
        cluster_capacity.min(eligible_capacity)
    }
}

/// Removes a term's requirements on unreported labels and on fields. Returns `None` if no requirement remains.
fn known_part(
    term: &NodeSelectorTerm,
    is_known: impl Fn(&str) -> bool,
) -> Option<NodeSelectorTerm> {
    let given = term.match_expressions.as_deref().unwrap_or_default();
    let names = term.match_fields.as_deref().unwrap_or_default();
    let known: Vec<_> = given
        .iter()
        .filter(|expression| is_known(&expression.key))
        .cloned()
        .collect();
    // A term that was empty to begin with matches no node, and must keep doing so.
    let is_open = known.is_empty() && !(given.is_empty() && names.is_empty());
    (!is_open).then_some(NodeSelectorTerm {
        match_expressions: Some(known),
        match_fields: None,
    })
}
