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
    items::{NodeItem, NodeProfile, Phase, PodItem, WorkloadId},
    requests::pod_requests,
};

/// Resource quantities, sorted by resource name.
#[derive(Clone, Debug)]
pub struct ResourceAmounts(Box<[(Box<str>, Quantity)]>);

impl ResourceAmounts {
    /// Iterates over the resource names and quantities.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, Quantity)> {
        self.0.iter().map(|(name, amount)| (&**name, *amount))
    }
}

impl From<ResourceList> for ResourceAmounts {
    fn from(list: ResourceList) -> Self {
        Self(
            list.into_iter()
                .map(|(name, amount)| (name.into_boxed_str(), amount))
                .collect(),
        )
    }
}

impl AsRef<Self> for ResourceAmounts {
    fn as_ref(&self) -> &Self {
        self
    }
}

// Equal quantities in different formats are distinct, so that each is printed in its original format.
impl PartialEq for ResourceAmounts {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
            && self
                .0
                .iter()
                .zip(&other.0)
                .all(|((name, a), (other, b))| name == other && a == b && a.format() == b.format())
    }
}

impl Eq for ResourceAmounts {}

impl Hash for ResourceAmounts {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for (name, amount) in &self.0 {
            name.hash(state);
            amount.nanos().hash(state);
            amount.format().hash(state);
        }
    }
}

/// A parsed UUID, or the hash of a UID in any other format.
pub(super) type Uid = [u8; 16];

#[derive(Clone, Copy, Debug)]
struct Pod {
    /// An id in [`NodePodCache::names`], or [`UNSCHEDULED`].
    node: u32,
    /// An id in [`NodePodCache::amounts`].
    requests: u32,
    subject: WorkloadId,
    round: u8,
    phase: Phase,
}

pub(super) const UNSCHEDULED: u32 = u32::MAX;

#[derive(Clone, Copy, Debug)]
struct Node {
    /// The allocatable resources in its status, and the same with its devices, as ids in [`NodePodCache::amounts`].
    own: u32,
    allocatable: u32,
    /// An id in [`NodePodCache::profiles`].
    profile: u32,
    /// The id of its [pool profile](NodeItem::pool_profile) there.
    pool: u32,
    round: u8,
    ready: bool,
}

/// The progress of listing. Each list has a new round number, so entries with an older one were missing from it.
#[derive(Clone, Copy, Debug, Default)]
struct ListRound {
    current: u8,
    complete: bool,
}

/// The member's nodes and pods, updated by lists and watches.
#[derive(Debug, Default)]
pub struct NodePodCache {
    pods: HashMap<Uid, Pod>,
    /// The nodes, by the id of their name.
    nodes: HashMap<u32, Node>,
    names: Interner<str>,
    amounts: Interner<ResourceAmounts>,
    profiles: Interner<NodeProfile>,
    /// What dynamic resource allocation supplies, by the name of the node.
    devices: HashMap<String, ResourceList>,
    /// The node labels that are reported in addition to [`NODE_LABELS`].
    extra_labels: Vec<String>,
    pod_round: ListRound,
    node_round: ListRound,
}

/// Pods on the same node with the same resource requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodGroup<'a> {
    /// The node's id, or `None` for unscheduled pods.
    pub node: Option<u32>,
    pub requests: &'a ResourceAmounts,
    pub pods: u32,
}

/// A cached node.
#[derive(Clone, Copy, Debug)]
pub struct NodeView<'a> {
    pub id: u32,
    pub allocatable: &'a ResourceAmounts,
    pub ready: bool,
    /// The id of the node's [`NodeProfile`].
    pub looks: u32,
}

/// A pod that is bound to a node and has not terminated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BoundPod {
    pub node: u32,
    /// The id of the pod's resource requests.
    pub requests: u32,
    pub subject: WorkloadId,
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

impl NodePodCache {
    /// Creates a cache that also distinguishes nodes by these labels.
    pub(crate) fn with_labels(extra_labels: Vec<String>) -> Self {
        Self {
            extra_labels,
            ..Self::default()
        }
    }

    /// Returns the labels that distinguish nodes, the most significant first.
    pub(crate) fn labels(&self) -> impl Iterator<Item = &str> {
        let [first @ .., last] = &NODE_LABELS;
        let more = self.extra_labels.iter().map(String::as_str);
        first.iter().copied().chain(more).chain([*last])
    }

    /// Returns whether nodes and pods have both been listed at least once.
    pub(crate) fn is_complete(&self) -> bool {
        self.pod_round.complete && self.node_round.complete
    }

    pub(crate) fn pod_count(&self) -> usize {
        self.pods.len()
    }

    pub(crate) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Starts a new list of pods.
    pub(crate) fn restart_pods(&mut self) {
        self.pod_round.current = self.pod_round.current.wrapping_add(1);
    }

    /// Completes a list of pods, and removes the pods that it did not contain.
    pub(crate) fn pods_listed(&mut self) {
        let round = self.pod_round.current;
        let stale: Vec<Uid> = self
            .pods
            .iter()
            .filter(|(_, pod)| pod.round != round)
            .map(|(uid, _)| *uid)
            .collect();
        for uid in stale {
            self.drop_pod(uid);
        }
        self.pod_round.complete = true;
    }

    /// Adds or updates a pod.
    pub fn put_pod(&mut self, item: &PodItem) {
        let node = match item.spec.node_name.as_deref() {
            Some(name) if !name.is_empty() => self.names.intern(Name(name)),
            _ => UNSCHEDULED,
        };
        let requests = self
            .amounts
            .intern(ResourceAmounts::from(pod_requests(&item.spec)));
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

    pub(crate) fn remove_pod(&mut self, item: &PodItem) {
        self.drop_pod(uid_of(&item.metadata.uid));
    }

    fn drop_pod(&mut self, uid: Uid) {
        if let Some(old) = self.pods.remove(&uid) {
            self.release_pod(old);
        }
    }

    fn release_pod(&mut self, pod: Pod) {
        self.amounts.release(pod.requests);
        if pod.node != UNSCHEDULED {
            self.names.release(pod.node);
        }
    }

    /// Starts a new list of nodes.
    pub(crate) fn restart_nodes(&mut self) {
        self.node_round.current = self.node_round.current.wrapping_add(1);
    }

    /// Completes a list of nodes, and removes the nodes that it did not contain.
    pub(crate) fn nodes_listed(&mut self) {
        let round = self.node_round.current;
        let stale: Vec<u32> = self
            .nodes
            .iter()
            .filter(|(_, node)| node.round != round)
            .map(|(id, _)| *id)
            .collect();
        for id in stale {
            self.drop_node(id);
        }
        self.node_round.complete = true;
    }

    /// Adds or updates a node.
    pub fn put_node(&mut self, item: NodeItem) {
        let id = self.names.intern(Name(&item.metadata.name));
        let ready = item.is_ready();
        let looks = item.looks(self.labels());
        let looks = self.profiles.intern(looks);
        let pool = self.profiles.intern(item.pool_profile());
        let own = item.status.allocatable.unwrap_or_default();
        let own = self.amounts.intern(ResourceAmounts::from(own));
        let allocatable = self.with_devices(id, own);
        let node = Node {
            own,
            allocatable,
            profile: looks,
            pool,
            round: self.node_round.current,
            ready,
        };
        if let Some(old) = self.nodes.insert(id, node) {
            self.amounts.release(old.own);
            self.amounts.release(old.allocatable);
            self.profiles.release(old.profile);
            self.profiles.release(old.pool);
            self.names.release(id);
        }
    }

    /// Interns a node's own resources with its devices. Where a device plugin has a resource, the scheduler takes no other devices for it.
    fn with_devices(&mut self, node: u32, own: u32) -> u32 {
        let devices = self.names.get(node).and_then(|name| self.devices.get(name));
        let mut all = devices.cloned().unwrap_or_default();
        for (resource, amount) in self.amounts.get(own).iter().flat_map(|own| own.iter()) {
            if !amount.is_zero() || !all.contains_key(resource) {
                all.insert(resource.to_owned(), amount);
            }
        }
        self.amounts.intern(ResourceAmounts::from(all))
    }

    /// Replaces the devices of all nodes.
    pub(super) fn set_devices(&mut self, devices: HashMap<String, ResourceList>) {
        let before = std::mem::replace(&mut self.devices, devices);
        let mut nodes = std::mem::take(&mut self.nodes);
        for (id, node) in &mut nodes {
            let name = self.names.get(*id).unwrap_or_default();
            if before.get(name) != self.devices.get(name) {
                let allocatable = self.with_devices(*id, node.own);
                self.amounts
                    .release(std::mem::replace(&mut node.allocatable, allocatable));
            }
        }
        self.nodes = nodes;
    }

    pub(crate) fn remove_node(&mut self, item: &NodeItem) {
        if let Some(id) = self.names.find(&item.metadata.name) {
            self.drop_node(id);
        }
    }

    fn drop_node(&mut self, id: u32) {
        if let Some(old) = self.nodes.remove(&id) {
            self.amounts.release(old.own);
            self.amounts.release(old.allocatable);
            self.profiles.release(old.profile);
            self.profiles.release(old.pool);
            self.names.release(id);
        }
    }

    /// Returns the node with this id.
    pub(crate) fn node(&self, id: u32) -> Option<NodeView<'_>> {
        let node = self.nodes.get(&id)?;
        Some(NodeView {
            id,
            allocatable: self.amounts.get(node.allocatable)?,
            ready: node.ready,
            looks: node.profile,
        })
    }

    /// Returns the node profile with this id.
    pub(crate) fn looks(&self, id: u32) -> Option<&NodeProfile> {
        self.profiles.get(id)
    }

    /// Returns the resource requests with this id.
    pub(crate) fn requests(&self, id: u32) -> Option<&ResourceAmounts> {
        self.amounts.get(id)
    }

    /// Returns a node's name, and its [pool profile](NodeItem::pool_profile) with the id of that.
    pub(super) fn pool_of(&self, node: u32) -> Option<(&str, u32, &NodeProfile)> {
        let pool = self.nodes.get(&node)?.pool;
        Some((self.names.get(node)?, pool, self.profiles.get(pool)?))
    }

    /// Returns the pods that are bound to a node and have not terminated, in arbitrary order.
    pub(crate) fn residents(&self) -> impl Iterator<Item = BoundPod> {
        (self.live_pods().map(|(_, pod)| pod)).filter(|pod| pod.node != UNSCHEDULED)
    }

    /// Returns the pods that have not terminated, in arbitrary order. The node of a pending one is [`UNSCHEDULED`].
    pub(super) fn live_pods(&self) -> impl Iterator<Item = (Uid, BoundPod)> {
        let pods = (self.pods.iter()).filter(|(_, pod)| pod.phase != Phase::Finished);
        pods.map(|(uid, pod)| {
            let pod = BoundPod {
                node: pod.node,
                requests: pod.requests,
                subject: pod.subject,
                phase: pod.phase,
            };
            (*uid, pod)
        })
    }

    /// Returns the nodes in arbitrary order.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeView<'_>> {
        self.nodes.keys().filter_map(|id| self.node(*id))
    }

    /// Groups the non-terminated pods by node and requests. Groups are sorted by node, with unscheduled pods last.
    pub(crate) fn groups(&self) -> PodGroups<'_> {
        let active = || {
            self.pods
                .values()
                .filter(|pod| pod.phase != Phase::Finished)
        };
        let mut keys = Vec::with_capacity(active().count());
        keys.extend(active().map(|pod| (pod.node, pod.requests)));
        keys.sort_unstable();
        PodGroups {
            cache: self,
            keys,
            next: 0,
        }
    }

    /// Returns the numbers of interned node names and resource lists.
    #[cfg(test)]
    fn distinct(&self) -> (usize, usize) {
        (self.names.len(), self.amounts.len())
    }
}

/// An iterator over pod groups. It builds them lazily because a large member has many.
#[derive(Debug)]
pub struct PodGroups<'a> {
    cache: &'a NodePodCache,
    keys: Vec<(u32, u32)>,
    next: usize,
}

impl<'a> Iterator for PodGroups<'a> {
    type Item = PodGroup<'a>;

    fn next(&mut self) -> Option<PodGroup<'a>> {
        let rest = &self.keys[self.next..];
        let (node, requests) = *rest.first()?;
        let same = rest
            .iter()
            .take_while(|key| **key == (node, requests))
            .count();
        self.next += same;
        Some(PodGroup {
            node: (node != UNSCHEDULED).then_some(node),
            // Requests stay interned for as long as a pod refers to them.
            requests: self.cache.amounts.get(requests)?,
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
mod tests;
