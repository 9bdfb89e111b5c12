//! A set of nodes or cells, indexed once and reused for many workloads.

use std::{collections::HashMap, sync::Arc};

use evenkeel_shared::taint;
use k8s_openapi::api::core::v1::{Taint, Toleration};

use super::{
    IncomingPod, Node, PlacedPod,
    affinity::NodeAffinity,
    axis::{Axes, DomainId, build_axis},
    defaults::ApplicableConstraints,
};

/// The domains of one topology key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopologyKey {
    /// The key's values, in order of first occurrence.
    pub values: Vec<String>,
    /// The domain of each node; `None` if the node lacks the key.
    pub domain: Vec<Option<DomainId>>,
}

impl TopologyKey {
    fn new(key: &str, nodes: &[Node]) -> Self {
        let mut values = Vec::new();
        let mut ids = HashMap::<&str, DomainId>::new();
        let domain = nodes
            .iter()
            .map(|node| {
                let value = node.labels.get(key)?;
                Some(*ids.entry(value).or_insert_with(|| {
                    values.push(value.clone());
                    DomainId::try_from(values.len() - 1).unwrap_or(DomainId::MAX)
                }))
            })
            .collect();
        Self { values, domain }
    }
}

/// Nodes or cells, with the data that is the same for every workload: their tie-break order, and a cache of the domains of
/// each topology key.
#[derive(Clone, Debug, Default)]
pub struct NodeSet {
    nodes: Vec<Node>,
    order: Vec<u32>,
    keys: HashMap<String, Arc<TopologyKey>>,
    tainted: Vec<usize>,
}

/// The reason why a pod cannot run on a node, regardless of topology spread constraints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exclusion {
    /// The node does not match the pod's node selector or required node affinity.
    Affinity,
    /// The node has an untolerated taint, given as `key=value:effect`.
    Taint(String),
}

impl Exclusion {
    /// Creates the exclusion for an untolerated taint.
    pub(crate) fn taint(taint: &Taint) -> Self {
        let value = taint.value.as_deref().unwrap_or_default();
        let equals = if value.is_empty() { "" } else { "=" };
        Self::Taint(format!("{}{equals}{value}:{}", taint.key, taint.effect))
    }
}

/// Returns the tie-break order: the indices of `names`, sorted bytewise by name.
pub fn by_name<S: AsRef<str>>(names: &[S]) -> Vec<u32> {
    let mut order: Vec<u32> = (0..u32::try_from(names.len()).unwrap_or(u32::MAX)).collect();
    order.sort_by_key(|&index| names[index as usize].as_ref().as_bytes());
    order
}

impl NodeSet {
    /// Indexes the nodes.
    pub fn new(nodes: Vec<Node>) -> Self {
        let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
        let tainted = (0..nodes.len())
            .filter(|&index| !nodes[index].taints.is_empty())
            .collect();
        Self {
            order: by_name(&names),
            keys: HashMap::new(),
            tainted,
            nodes,
        }
    }

    /// Returns the nodes in their original order.
    pub(crate) fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns the node indices in tie-break order.
    pub fn order(&self) -> &[u32] {
        &self.order
    }

    /// Returns the domains of a topology key, computing them on first use.
    pub(crate) fn key(&mut self, key: &str) -> Arc<TopologyKey> {
        if let Some(cached) = self.keys.get(key) {
            return cached.clone();
        }
        let domains = Arc::new(TopologyKey::new(key, &self.nodes));
        self.keys.insert(key.to_owned(), domains.clone());
        domains
    }

    /// Resolves a pod's constraints against the nodes, counting the pods in `placed`.
    pub fn axes(
        &mut self,
        pod: IncomingPod<'_>,
        applicable: ApplicableConstraints,
        placed: &[PlacedPod],
    ) -> Axes {
        let accepted = self.accepted(pod);
        let tolerated = self.tolerated(pod.spec.tolerations.as_deref().unwrap_or_default());
        self.axes_where(pod, applicable, placed, (&accepted, &tolerated))
    }

    /// Like [`Self::axes`], for a caller that has already evaluated node affinity and taints for each node.
    pub(crate) fn axes_where(
        &mut self,
        pod: IncomingPod<'_>,
        applicable: ApplicableConstraints,
        placed: &[PlacedPod],
        (accepted, tolerated): (&[bool], &[bool]),
    ) -> Axes {
        let countable: Vec<_> = placed
            .iter()
            .filter(|placed| !placed.terminating && placed.namespace == pod.namespace)
            .collect();
        let (hard, soft) = applicable
            .constraints
            .into_iter()
            .map(|constraint| {
                let key = self.key(&constraint.topology_key);
                build_axis(constraint, key, pod, &countable, (accepted, tolerated))
            })
            .partition(|axis| axis.constraint.hard);
        Axes {
            hard,
            soft,
            need_all_keys: applicable.need_all_keys,
        }
    }

    fn accepted(&self, pod: IncomingPod<'_>) -> Vec<bool> {
        let affinity = NodeAffinity::new(pod.spec);
        if affinity.is_empty() {
            return vec![true; self.nodes.len()];
        }
        self.nodes
            .iter()
            .map(|node| affinity.matches(node))
            .collect()
    }

    fn tolerated(&self, tolerations: &[Toleration]) -> Vec<bool> {
        let mut tolerated = vec![true; self.nodes.len()];
        for &index in &self.tainted {
            let taints = &self.nodes[index].taints;
            tolerated[index] = taint::first_untolerated(taints, tolerations).is_none();
        }
        tolerated
    }
}
