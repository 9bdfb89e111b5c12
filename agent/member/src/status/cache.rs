//! A compact cache of the member's nodes and pods, with only the fields that the status and topology reports need.
//!
//! A pod takes 32 bytes: its UID, a hash of its workload, and the interned ids of its node name and its resource requests,
//! which many pods share.

use std::{
    collections::HashMap,
    hash::{Hash, Hasher},
    sync::Arc,
};

use evenkeel_shared::{cluster::ResourceList, quantity::Quantity, topology::NODE_LABELS};
use sha2::{Digest, Sha256};

use super::{
    interner::Interner,
    items::{Looks, NodeItem, Phase, PodItem, Subject},
    requests::pod_requests,
};

/// Resource quantities, sorted by resource name.
#[derive(Clone, Debug)]
pub struct Amounts(Box<[(Box<str>, Quantity)]>);

impl Amounts {
    /// Iterates over the resource names and quantities.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Quantity)> {
        self.0.iter().map(|(name, amount)| (&**name, *amount))
    }
}

impl From<ResourceList> for Amounts {
    fn from(list: ResourceList) -> Self {
        Self(
            list.into_iter()
                .map(|(name, amount)| (name.into_boxed_str(), amount))
                .collect(),
        )
    }
}

impl AsRef<Self> for Amounts {
    fn as_ref(&self) -> &Self {
        self
    }
}

// Equal quantities in different formats are distinct, so that each is printed in its original format.
impl PartialEq for Amounts {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
            && self
                .0
                .iter()
                .zip(&other.0)
                .all(|((name, a), (other, b))| name == other && a == b && a.format() == b.format())
    }
}

impl Eq for Amounts {}

impl Hash for Amounts {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for (name, amount) in &self.0 {
            name.hash(state);
            amount.nanos().hash(state);
            amount.format().hash(state);
        }
    }
}

/// A parsed UUID, or the hash of a UID in any other format.
type Uid = [u8; 16];

#[derive(Clone, Copy, Debug)]
struct Pod {
    /// An id in [`NodePodCache::names`], or [`UNSCHEDULED`].
    node: u32,
    /// An id in [`NodePodCache::amounts`].
    requests: u32,
    subject: Subject,
    round: u8,
    phase: Phase,
}

const NOWHERE: u32 = u32::MAX;

#[derive(Clone, Copy, Debug)]
struct Node {
    allocatable: u32,
    /// An id in [`NodePodCache::profiles`].
    looks: u32,
    round: u8,
    ready: bool,
}

/// The progress of listing. Each list has a new round number, so entries with an older one were missing from it.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    current: u8,
    complete: bool,
}

/// The member's nodes and pods, updated by lists and watches.
#[derive(Debug, Default)]
pub struct Census {
    pods: HashMap<Uid, Pod>,
    /// The nodes, by the id of their name.
    nodes: HashMap<u32, Node>,
    names: Interner<str>,
    amounts: Interner<Amounts>,
    looks: Interner<Looks>,
    /// The node labels that are reported in addition to [`NODE_LABELS`].
    more_labels: Vec<String>,
    pod_round: Round,
    node_round: Round,
}

/// Pods on the same node with the same resource requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group<'a> {
    /// The node's id, or `None` for unscheduled pods.
    pub node: Option<u32>,
    pub requests: &'a Amounts,
    pub pods: u32,
}

/// A cached node.
#[derive(Clone, Copy, Debug)]
pub struct NodeView<'a> {
    pub id: u32,
    pub allocatable: &'a Amounts,
    pub ready: bool,
    /// The id of the node's [`NodeProfile`].
    pub looks: u32,
}

/// A pod that is bound to a node and has not terminated.
#[derive(Clone, Copy, Debug)]
pub struct Resident {
    pub node: u32,
    /// The id of the pod's resource requests.
    pub requests: u32,
    pub subject: Subject,
    pub phase: Phase,
}

fn uid_of(uid: &str) -> Uid {
    if let Ok(uid) = uuid::Uuid::parse_str(uid) {
        return uid.into_bytes();
    }
    let hash = Sha256::digest(uid.as_bytes());
    let mut uid = Uid::default();
    uid.copy_from_slice(&hash[..16]);
    uid
}

impl Census {
    /// Creates a cache that also distinguishes nodes by these labels.
    pub fn with_labels(more_labels: Vec<String>) -> Self {
        Self {
            more_labels,
            ..Self::default()
        }
    }

    /// Returns the labels that distinguish nodes, the most significant first.
    pub fn labels(&self) -> impl Iterator<Item = &str> {
        let [first @ .., last] = &NODE_LABELS;
        let more = self.more_labels.iter().map(String::as_str);
        first.iter().copied().chain(more).chain([*last])
    }

    /// Returns whether nodes and pods have both been listed at least once.
    pub fn is_complete(&self) -> bool {
        self.pod_round.complete && self.node_round.complete
    }

    pub fn pod_count(&self) -> usize {
        self.pods.len()
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Starts a new list of pods.
    pub fn restart_pods(&mut self) {
        self.pod_round.current = self.pod_round.current.wrapping_add(1);
    }

    /// Completes a list of pods, and removes the pods that it did not contain.
    pub fn pods_listed(&mut self) {
        let round = self.pod_round.current;
        let gone: Vec<Uid> = self
            .pods
            .iter()
            .filter(|(_, pod)| pod.round != round)
            .map(|(uid, _)| *uid)
            .collect();
        for uid in gone {
            self.drop_pod(uid);
        }
        self.pod_round.complete = true;
    }

    /// Adds or updates a pod.
    pub fn put_pod(&mut self, item: &PodItem) {
        let node = match item.spec.node_name.as_deref() {
            Some(name) if !name.is_empty() => self.names.hold(Name(name)),
            _ => NOWHERE,
        };
        let requests = self.amounts.hold(Amounts::from(pod_requests(&item.spec)));
        let pod = Pod {
            node,
            requests,
            subject: item.subject(),
            round: self.pod_round.current,
            phase: item.phase(),
        };
        if let Some(old) = self.pods.insert(uid_of(&item.metadata.uid), pod) {
            self.release_pod(old);
        }
    }

    pub fn remove_pod(&mut self, item: &PodItem) {
        self.drop_pod(uid_of(&item.metadata.uid));
    }

    fn drop_pod(&mut self, uid: Uid) {
        if let Some(old) = self.pods.remove(&uid) {
            self.release_pod(old);
        }
    }

    fn release_pod(&mut self, pod: Pod) {
        self.amounts.release(pod.requests);
        if pod.node != NOWHERE {
            self.names.release(pod.node);
        }
    }

    /// Starts a new list of nodes.
    pub fn restart_nodes(&mut self) {
        self.node_round.current = self.node_round.current.wrapping_add(1);
    }

    /// Completes a list of nodes, and removes the nodes that it did not contain.
    pub fn nodes_listed(&mut self) {
        let round = self.node_round.current;
        let gone: Vec<u32> = self
            .nodes
            .iter()
            .filter(|(_, node)| node.round != round)
            .map(|(id, _)| *id)
            .collect();
        for id in gone {
            self.drop_node(id);
        }
        self.node_round.complete = true;
    }

    /// Adds or updates a node.
    pub fn put_node(&mut self, item: NodeItem) {
        let id = self.names.hold(Name(&item.metadata.name));
        let ready = item.is_ready();
        let looks = item.looks(self.labels());
        let looks = self.looks.hold(looks);
        let allocatable = self
            .amounts
            .hold(Amounts::from(item.status.allocatable.unwrap_or_default()));
        let node = Node {
            allocatable,
            looks,
            round: self.node_round.current,
            ready,
        };
        if let Some(old) = self.nodes.insert(id, node) {
            self.amounts.release(old.allocatable);
            self.looks.release(old.looks);
            self.names.release(id);
        }
    }

    pub fn remove_node(&mut self, item: &NodeItem) {
        if let Some(id) = self.names.find(&item.metadata.name) {
            self.drop_node(id);
        }
    }

    fn drop_node(&mut self, id: u32) {
        if let Some(old) = self.nodes.remove(&id) {
            self.amounts.release(old.allocatable);
            self.looks.release(old.looks);
            self.names.release(id);
        }
    }

    /// Returns the node with this id.
    pub fn node(&self, id: u32) -> Option<NodeView<'_>> {
        let node = self.nodes.get(&id)?;
        Some(NodeView {
            id,
            allocatable: self.amounts.get(node.allocatable)?,
            ready: node.ready,
            looks: node.looks,
        })
    }

    /// Returns the node profile with this id.
    pub fn looks(&self, id: u32) -> Option<&Looks> {
        self.looks.get(id)
    }

    /// Returns the resource requests with this id.
    pub fn requests(&self, id: u32) -> Option<&Amounts> {
        self.amounts.get(id)
    }

    /// Returns the pods that are bound to a node and have not terminated, in arbitrary order.
    pub fn residents(&self) -> impl Iterator<Item = Resident> {
        let pods = self.pods.values();
        pods.filter(|pod| pod.phase != Phase::Finished && pod.node != NOWHERE)
            .map(|pod| Resident {
                node: pod.node,
                requests: pod.requests,
                subject: pod.subject,
                phase: pod.phase,
            })
    }

    /// Returns the nodes in arbitrary order.
    pub fn nodes(&self) -> impl Iterator<Item = NodeView<'_>> {
        self.nodes.keys().filter_map(|id| self.node(*id))
    }

    /// Groups the non-terminated pods by node and requests. Groups are sorted by node, with unscheduled pods last.
    pub fn groups(&self) -> Groups<'_> {
        let active = || {
            self.pods
                .values()
                .filter(|pod| pod.phase != Phase::Finished)
        };
        let mut keys = Vec::with_capacity(active().count());
        keys.extend(active().map(|pod| (pod.node, pod.requests)));
        keys.sort_unstable();
        Groups {
            census: self,
            keys,
            next: 0,
        }
    }

    /// Returns the numbers of interned node names and resource lists.
    pub fn distinct(&self) -> (usize, usize) {
        (self.names.len(), self.amounts.len())
    }
}

/// An iterator over pod groups. It builds them lazily because a large member has many.
#[derive(Debug)]
pub struct Groups<'a> {
    census: &'a Census,
    keys: Vec<(u32, u32)>,
    next: usize,
}

impl<'a> Iterator for Groups<'a> {
    type Item = Group<'a>;

    fn next(&mut self) -> Option<Group<'a>> {
        let rest = &self.keys[self.next..];
        let (node, requests) = *rest.first()?;
        let same = rest
            .iter()
            .take_while(|key| **key == (node, requests))
            .count();
        self.next += same;
        Some(Group {
            node: (node != NOWHERE).then_some(node),
            // Requests stay interned for as long as a pod refers to them.
            requests: self.census.amounts.get(requests)?,
            pods: u32::try_from(same).unwrap_or(u32::MAX),
        })
    }
}

/// A borrowed name that the interner copies only if it is new.
struct Name<'a>(&'a str);

impl AsRef<str> for Name<'_> {
    fn as_ref(&self) -> &str {
        self.0
    }
}

impl From<Name<'_>> for Arc<str> {
    fn from(name: Name<'_>) -> Self {
        Self::from(name.0)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(uid: &str, node: Option<&str>, cpu: &str, phase: &str) -> PodItem {
        serde_json::from_value(json!({
            "metadata": {"uid": uid, "name": uid},
            "spec": {"nodeName": node, "containers": [{"resources": {"requests": {"cpu": cpu}}}]},
            "status": {"phase": phase},
        }))
        .unwrap()
    }

    fn node(name: &str, ready: &str) -> NodeItem {
        serde_json::from_value(json!({
            "metadata": {"name": name, "uid": name},
            "status": {"allocatable": {"cpu": "4"}, "conditions": [{"type": "Ready", "status": ready}]},
        }))
        .unwrap()
    }

    fn groups(census: &Census) -> Vec<(bool, u32)> {
        census
            .groups()
            .map(|group| (group.node.is_some(), group.pods))
            .collect()
    }

    #[test]
    fn a_pod_is_32_bytes() {
        assert_eq!(std::mem::size_of::<(Uid, Pod)>(), 32);
    }

    #[test]
    fn pods_that_are_alike_are_one_group() {
        let mut census = Census::default();
        for (index, (node, cpu, phase)) in [
            (Some("n1"), "1", "Running"),
            (Some("n1"), "1", "Pending"),
            (Some("n1"), "1", "Succeeded"),
            (Some("n2"), "1", "Running"),
            (None, "1", "Pending"),
            (None, "1000m", "Pending"),
        ]
        .into_iter()
        .enumerate()
        {
            census.put_pod(&pod(&format!("p{index}"), node, cpu, phase));
        }
        assert_eq!(groups(&census), [(true, 2), (true, 1), (false, 2)]);
        assert_eq!(census.distinct(), (2, 1));
    }

    #[test]
    fn what_a_new_list_does_not_name_is_gone_and_nothing_is_kept_of_it() {
        let mut census = Census::default();
        census.restart_pods();
        census.restart_nodes();
        assert!(!census.is_complete());
        for name in ["a", "b"] {
            census.put_pod(&pod(name, Some("n1"), "1", "Running"));
            census.put_node(node(name, "True"));
        }
        census.pods_listed();
        census.nodes_listed();
        assert!(census.is_complete());
        // A list is interrupted and restarts.
        census.restart_pods();
        census.put_pod(&pod("a", Some("n1"), "1", "Running"));
        census.restart_pods();
        census.put_pod(&pod("c", None, "2", "Pending"));
        census.pods_listed();
        census.restart_nodes();
        census.put_node(node("b", "False"));
        census.nodes_listed();
        assert_eq!((census.pod_count(), census.node_count()), (1, 1));
        assert!(census.nodes().all(|node| !node.ready));
        census.remove_pod(&pod("c", None, "2", "Pending"));
        census.remove_node(&node("b", "False"));
        census.remove_node(&node("never there", "False"));
        assert_eq!(census.distinct(), (0, 0));
    }

    #[test]
    fn a_pod_that_moves_and_finishes_is_counted_once() {
        let mut census = Census::default();
        census.put_pod(&pod("a", None, "1", "Pending"));
        census.put_pod(&pod("a", Some("n1"), "1", "Running"));
        assert_eq!(groups(&census), [(true, 1)]);
        census.put_pod(&pod("a", Some("n1"), "1", "Failed"));
        assert_eq!(groups(&census), []);
        assert_eq!(census.pod_count(), 1);
    }
}
