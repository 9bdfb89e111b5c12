//! The cache of a member's controllers. It is built from watch events, and indexed by owner.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use evenkeel_store::{Event, EventKind, Object};
use serde_json::Value;

use super::workload::{Pod, Workload, controller, text, uid};

/// A workload, by kind and `namespace/name`.
pub type Name = (Workload, Arc<str>);

/// The node that a pod is about to be bound to, and the pod's owner.
pub type Reservation = (String, Option<Box<str>>);

/// The node fields that scheduling needs.
#[derive(Clone, Debug, Default)]
pub struct Node {
    pub labels: Value,
    pub address: String,
    /// The number of allocatable pods.
    pub pod_capacity: i64,
    pub pods: i64,
    pub cordoned: bool,
}

/// The cached cluster state, and the objects that need a reconcile.
#[derive(Default)]
pub struct View {
    pub objects: HashMap<Name, Arc<Value>>,
    pub pods: HashMap<Arc<str>, Pod>,
    pub nodes: BTreeMap<String, Node>,
    /// Workloads by UID.
    owners: HashMap<Box<str>, Name>,
    pods_of: HashMap<Box<str>, BTreeSet<Arc<str>>>,
    sets_of: HashMap<Box<str>, BTreeSet<Arc<str>>>,
    /// Workloads that need a reconcile.
    pub dirty: BTreeSet<Name>,
    /// Pods that are waiting to be scheduled, started or deleted.
    pub waiting: BTreeSet<Arc<str>>,
}

impl View {
    pub fn apply(&mut self, kind: Workload, event: &Event) {
        let deleted = event.kind == EventKind::Deleted;
        self.change(kind, &event.object, deleted);
    }

    pub fn add(&mut self, kind: Workload, object: &Object) {
        self.change(kind, object, false);
    }

    fn change(&mut self, kind: Workload, object: &Object, deleted: bool) {
        let Ok(value) = serde_json::from_slice::<Value>(&object.json) else {
            tracing::warn!(key = ?object.key, "failed to parse a member object as JSON");
            return;
        };
        self.put(kind, &object.key.path, value, deleted);
    }

    /// Updates the cache with an object's current state. `path` is `namespace/name`, or the name of a node.
    pub fn put(&mut self, kind: Workload, path: &Arc<str>, object: Value, deleted: bool) {
        match kind {
            Workload::Pod => self.change_pod(path, &object, deleted),
            Workload::Node => self.change_node(&object, deleted),
            _ => self.change_workload(kind, path, object, deleted),
        }
    }

    fn change_pod(&mut self, path: &Arc<str>, value: &Value, deleted: bool) {
        if let Some(old) = self.pods.remove(path) {
            self.count(&old, -1);
            if let Some(owner) = &old.owner {
                if let Some(pods) = self.pods_of.get_mut(owner) {
                    pods.remove(path);
                }
                self.enqueue_owner(&owner.clone());
            }
        }
        self.waiting.remove(path);
        if deleted {
            return;
        }
        let pod = Pod::of(value);
        self.count(&pod, 1);
        if let Some(owner) = &pod.owner {
            self.pods_of
                .entry(owner.clone())
                .or_default()
                .insert(path.clone());
            self.enqueue_owner(&owner.clone());
        }
        let started = value.pointer("/status/startTime").is_some();
        if pod.deleting || pod.node.is_none() || !started {
            self.waiting.insert(path.clone());
        }
        self.pods.insert(path.clone(), pod);
    }

    fn count(&mut self, pod: &Pod, change: i64) {
        if let Some(node) = pod
            .node
            .as_deref()
            .and_then(|name| self.nodes.get_mut(name))
            && !pod.finished()
        {
            node.pods += change;
        }
    }

    fn change_node(&mut self, value: &Value, deleted: bool) {
        let name = super::workload::name(value).to_owned();
        if deleted {
            self.nodes.remove(&name);
        } else {
            let pods = self.nodes.get(&name).map_or_else(
                || {
                    let on_it = |pod: &&Pod| pod.node.as_deref() == Some(&name) && !pod.finished();
                    i64::try_from(self.pods.values().filter(on_it).count()).unwrap_or(i64::MAX)
                },
                |node| node.pods,
            );
            let node = Node {
                labels: value["metadata"]["labels"].clone(),
                address: text(value, "/status/addresses/0/address")
                    .unwrap_or_default()
                    .into(),
                pod_capacity: text(value, "/status/allocatable/pods")
                    .and_then(|pods| pods.parse().ok())
                    .unwrap_or(110),
                pods,
                cordoned: value.pointer("/spec/unschedulable") == Some(&Value::Bool(true)),
            };
            self.nodes.insert(name, node);
        }
        let sets = self
            .objects
            .keys()
            .filter(|(kind, _)| *kind == Workload::DaemonSet)
            .cloned();
        self.dirty.extend(sets);
    }

    fn change_workload(&mut self, kind: Workload, path: &Arc<str>, value: Value, deleted: bool) {
        let name = (kind, path.clone());
        if kind == Workload::ReplicaSet
            && let Some(owner) = controller(&value)
        {
            let sets = self.sets_of.entry(owner.into()).or_default();
            if deleted {
                sets.remove(path);
            } else {
                sets.insert(path.clone());
            }
            self.enqueue_owner(owner);
        }
        if deleted {
            self.owners.remove(uid(&value));
            self.objects.remove(&name);
            self.dirty.remove(&name);
        } else {
            self.owners.insert(uid(&value).into(), name.clone());
            self.objects.insert(name.clone(), Arc::new(value));
            self.dirty.insert(name);
        }
    }

    fn enqueue_owner(&mut self, uid: &str) {
        if let Some(owner) = self.owners.get(uid) {
            self.dirty.insert(owner.clone());
        }
    }

    pub fn pods_of(&self, owner: &Value) -> Vec<&Pod> {
        let paths = self.pods_of.get(uid(owner)).into_iter().flatten();
        paths.filter_map(|path| self.pods.get(path)).collect()
    }

    pub fn sets_of(&self, owner: &Value) -> Vec<Arc<Value>> {
        let paths = self.sets_of.get(uid(owner)).into_iter().flatten();
        paths
            .filter_map(|path| {
                self.objects
                    .get(&(Workload::ReplicaSet, path.clone()))
                    .cloned()
            })
            .collect()
    }

    /// Selects the node with the fewest pods among the schedulable nodes that have capacity and match the pod's selector. A pod with
    /// topology spread constraints first avoids the nodes of its owner's other pods, so that a rolling update keeps the spread.
    pub fn select_node(&self, pod: &Value, reserved: &[Reservation]) -> Option<(&String, &Node)> {
        let owner =
            controller(pod).filter(|_| pod["spec"]["topologySpreadConstraints"][0].is_object());
        let bound = (owner
            .and_then(|owner| self.pods_of.get(owner))
            .into_iter()
            .flatten())
        .filter_map(|path| self.pods.get(path)?.node.as_deref());
        let planned = (reserved.iter().take_while(|_| owner.is_some()))
            .filter(|(_, other)| other.as_deref() == owner);
        let taken: Vec<_> = bound
            .chain(planned.map(|(node, _)| node.as_str()))
            .collect();
        self.nodes
            .iter()
            .filter(|(_, node)| {
                !node.cordoned
                    && node.pods < node.pod_capacity
                    && super::workload::pod::matches_node_selector(pod, &node.labels)
            })
            .min_by_key(|(name, node)| (taken.iter().filter(|one| *one == name).count(), node.pods))
    }

    /// Counts a pod on a node before the binding's event arrives, so that scheduling the next pod accounts for it.
    pub fn reserve(&mut self, node: &str) {
        if let Some(node) = self.nodes.get_mut(node) {
            node.pods += 1;
        }
    }

    /// Undoes a [`reserve`](Self::reserve). The binding's event then counts the pod permanently.
    pub fn unreserve(&mut self, node: &str) {
        if let Some(node) = self.nodes.get_mut(node) {
            node.pods -= 1;
        }
    }
}
