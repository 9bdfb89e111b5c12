//! The Cluster cache: every Cluster, reduced to the fields that controllers read and parsed once per change.
//!
//! A busy agent writes its status every few seconds, and most of it (counts, resource summaries) affects no decision.
//! Subscribers are notified only when something other than a cluster's capacity or topology changes.

mod summary;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use evenkeel_placement::{capacity::nodes::NodeCapacity, fleet::ClusterView, topology::Topology};
use evenkeel_planner::affected::{AffectedTemplates, affected_templates};
use evenkeel_runtime::{Informer, Runtime, WorkQueue};
use evenkeel_shared::{health, pause::Stops};
use evenkeel_store::{Event, EventKind, Object, Resource};
use parking_lot::{Mutex, RwLock};
use tokio::{sync::watch, time::Instant};

pub use self::summary::ClusterSummary;
use self::summary::Parser;
use super::readiness::Ready;

/// Returns the store resource of Clusters.
pub fn resource() -> Resource {
    Resource::new("cluster.karmada.io", "clusters")
}

/// The minimum number of clusters per thread during the initial load.
const MIN_CLUSTERS_PER_THREAD: usize = 1000;

/// The scheduler's view of every cluster, sorted by name.
pub type Views = Arc<[Arc<ClusterView>]>;

/// The topology of a cluster, and the free resources of its nodes if those are reported.
type ReportedNodes = (Arc<Topology>, Option<Arc<NodeCapacity>>);

/// Identifies the last changes of a cluster that bear on plans. Comparing two views does not show a change that another has undone
/// between them.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct LastChanges {
    /// Of anything that each plan reads.
    pub planned: u64,
    /// By which the cluster may have become eligible for any template.
    pub opening: u64,
}

/// The cache of all Clusters, by name.
#[derive(Default)]
pub struct Fleet {
    clusters: RwLock<BTreeMap<Arc<str>, Arc<ClusterSummary>>>,
    /// The cached result of [`views`](Self::views), cleared when any cluster changes. Lock it after `clusters`.
    views: Mutex<Option<Views>>,
    /// The cached result of [`ready_counts`](Self::ready_counts). Capacity changes keep it. Lock it after `clusters`.
    ready_counts: Mutex<Option<(usize, usize)>>,
    /// The cached result of [`emergency_stops`](Self::emergency_stops), which is cleared with `ready_counts`.
    stops: Mutex<Option<Stops>>,
    /// Counts the changes that may have added capacity. It is updated under the write lock of `clusters`.
    changes: AtomicU64,
    /// Lock it after `clusters`.
    last_changes: Mutex<HashMap<Arc<str>, LastChanges>>,
    subscribers: Mutex<Vec<WorkQueue<Arc<str>>>>,
    /// When each cluster last became Ready, if this process observed the transition.
    ready_since: Mutex<HashMap<Arc<str>, Instant>>,
    /// When each cluster last gave a sign of life to this leader.
    heard: Mutex<HashMap<Arc<str>, Instant>>,
    /// Counts the changes that affect only a cluster's capacity or topology.
    capacity_changes: watch::Sender<u64>,
    /// When each cluster's resource summary last changed.
    capacity_reported: Mutex<HashMap<Arc<str>, Instant>>,
    /// The node topology of each cluster, by name. A topology may arrive before its Cluster.
    topologies: RwLock<HashMap<Arc<str>, ReportedNodes>>,
    parser: Parser,
}

impl Fleet {
    pub fn get(&self, name: &str) -> Option<Arc<ClusterSummary>> {
        self.clusters.read().get(name).cloned()
    }

    /// Returns the names of all clusters.
    pub fn names(&self) -> Vec<Arc<str>> {
        self.clusters.read().keys().cloned().collect()
    }

    pub fn len(&self) -> usize {
        self.clusters.read().len()
    }

    pub fn is_empty(&self) -> bool {
        self.clusters.read().is_empty()
    }

    /// Returns the scheduler's view of every cluster, sorted by name, and a counter that grows when capacity may have grown.
    pub fn views(&self) -> (Views, u64) {
        let clusters = self.clusters.read();
        let mut known = self.views.lock();
        let views = known.get_or_insert_with(|| {
            let views = clusters.values();
            views.map(|summary| Arc::clone(&summary.view)).collect()
        });
        (Arc::clone(views), self.changes.load(Ordering::Acquire))
    }

    /// Returns the number of Ready clusters and the total. Both omit clusters that are terminating or have no Ready condition.
    pub fn ready_counts(&self) -> (usize, usize) {
        let clusters = self.clusters.read();
        let counted = clusters
            .values()
            .filter(|summary| !summary.terminating && summary.readiness() != Ready::Never);
        *self.ready_counts.lock().get_or_insert_with(|| {
            counted.fold((0, 0), |(ready, all), summary| {
                let is_ready = summary.readiness() == Ready::True;
                (ready + usize::from(is_ready), all + 1)
            })
        })
    }

    /// Returns the emergency stops of the whole fleet that a cluster still has.
    pub fn emergency_stops(&self) -> Stops {
        let clusters = self.clusters.read();
        let mut known = self.stops.lock();
        let stops = known.get_or_insert_with(|| {
            let mut all = Stops::default();
            for cluster in clusters.values() {
                for stop in cluster.stops().of_fleet().0 {
                    all.add(stop);
                }
            }
            all
        });
        stops.clone()
    }

    /// Returns the stops that hold a HostedCluster: those of its Cluster or, if it has none, those of the whole fleet.
    pub fn stops_of_hosted(&self, name: &str) -> Stops {
        match self.get(name) {
            Some(cluster) => cluster.stops(),
            None => self.emergency_stops(),
        }
    }

    /// Returns when a cluster last became Ready or was resumed, if this process observed the transition.
    pub fn ready_since(&self, name: &str) -> Option<Instant> {
        self.ready_since.lock().get(name).copied()
    }

    /// Records a heartbeat of a cluster that is `age` old, or a successful probe of one in push mode.
    pub fn hear(&self, name: &str, age: Duration) {
        let known = self
            .clusters
            .read()
            .get_key_value(name)
            .map(|(name, _)| Arc::clone(name));
        if let Some((name, at)) = known.zip(Instant::now().checked_sub(age)) {
            self.heard.lock().insert(name, at);
        }
    }

    /// Returns the seconds since a cluster's last sign of life, rounded up. An agent renews its Lease whatever the state of its
    /// member, so there is none while the member's API server does not answer.
    pub fn silence(&self, name: &str) -> Option<i64> {
        if !health::is_answering(self.get(name)?.ready.as_ref()?) {
            return None;
        }
        let age = self.heard.lock().get(name)?.elapsed();
        i64::try_from(age.as_secs() + 1).ok()
    }

    pub fn last_changes(&self, name: &str) -> Option<LastChanges> {
        self.last_changes.lock().get(name).copied()
    }

    /// Subscribes to capacity changes. They never move scheduled replicas, but unschedulable workloads are retried on them.
    pub fn capacity_changes(&self) -> watch::Receiver<u64> {
        self.capacity_changes.subscribe()
    }

    /// Returns how long a cluster's resource summary has been unchanged, or `None` if it has never reported one.
    pub fn capacity_reported(&self, name: &str) -> Option<Duration> {
        self.capacity_reported
            .lock()
            .get(name)
            .map(Instant::elapsed)
    }

    /// Returns a work queue that holds the names of all current clusters and receives each name that changes later.
    pub fn subscribe(&self) -> WorkQueue<Arc<str>> {
        let queue = WorkQueue::default();
        let mut subscribers = self.subscribers.lock();
        queue.add_all(self.clusters.read().keys().cloned());
        // Controllers restart with every leadership term, which leaves their old queues behind.
        subscribers.retain(|subscriber| !subscriber.is_abandoned());
        subscribers.push(queue.clone());
        queue
    }

    /// Loads the stored clusters, and keeps the cache current until the runtime stops.
    pub fn start(self: &Arc<Self>, runtime: &Runtime) {
        let mut informer = Informer::new(&runtime.store, resource());
        self.load(&informer.take_initial_events().collect::<Vec<_>>());
        let fleet = Arc::clone(self);
        runtime.spawn_task(informer.run(move |event| match event.kind {
            EventKind::Deleted => fleet.remove(event.object.key.name()),
            EventKind::Added | EventKind::Modified => fleet.put(&event.object),
        }));
    }

    fn load(&self, objects: &[Event]) {
        // No controller can start until every cluster is parsed, so a large fleet is parsed on all CPUs.
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let mut chunks = objects.chunks(
            objects
                .len()
                .div_ceil(processors)
                .max(MIN_CLUSTERS_PER_THREAD),
        );
        let read = |chunk: &[Event]| chunk.iter().for_each(|event| self.put(&event.object));
        std::thread::scope(|threads| {
            let own = chunks.next().unwrap_or_default();
            for chunk in chunks {
                threads.spawn(move || read(chunk));
            }
            read(own);
        });
    }

    /// Sets the node topology of a cluster, and the free resources of its nodes. `None` means that no agent reports one.
    pub(crate) fn set_nodes(
        &self,
        name: &str,
        topology: Option<Topology>,
        nodes: Option<NodeCapacity>,
    ) {
        let (mut topologies, new) = (
            self.topologies.write(),
            topology.map(|topology| (Arc::new(topology), nodes.map(Arc::new))),
        );
        if topologies.get(name) == new.as_ref() {
            return;
        }
        match new {
            Some(new) => topologies.insert(name.into(), new),
            None => topologies.remove(name),
        };
        drop(topologies);
        self.update(&name.into(), None);
    }

    fn put(&self, object: &Object) {
        let name: Arc<str> = object.key.name().into();
        let summary = match self.summarize(&object.json) {
            Ok(summary) => summary,
            Err(error) => {
                // Validation rejects such objects, but an older version may have stored one.
                tracing::warn!(cluster = %name, %error, "failed to decode Cluster, ignoring it");
                self.remove(&name);
                return;
            }
        };
        self.update(&name, Some(summary));
    }

    /// Replaces a cluster's summary and attaches its current topology. With `None`, only the topology is updated.
    pub fn update(&self, name: &Arc<str>, summary: Option<ClusterSummary>) {
        let (before, summary, is_alike, capacity_changed) = {
            let mut clusters = self.clusters.write();
            let current = || Some(ClusterSummary::clone(clusters.get(name)?));
            let Some(mut summary) = summary.or_else(current) else {
                return;
            };
            // Reading the topology under the write lock ensures that the last writer sees both the latest summary and topology.
            let (topology, nodes) = self.topologies.read().get(name).cloned().unzip();
            let view = Arc::make_mut(&mut summary.view);
            view.topology = topology;
            view.set_node_capacity(nodes.flatten());
            let summary = Arc::new(summary);
            let before = clusters.insert(Arc::clone(name), Arc::clone(&summary));
            *self.views.lock() = None;
            let is_alike = before
                .as_ref()
                .is_some_and(|one| one.eq_ignoring_capacity(&summary));
            let capacity_changed = before.as_ref().is_none_or(|one| {
                one.view.resources != summary.view.resources
                    || one.view.topology != summary.view.topology
            });
            if !is_alike {
                *self.ready_counts.lock() = None;
                *self.stops.lock() = None;
            }
            if !is_alike || capacity_changed {
                let count = self.changes.fetch_add(1, Ordering::AcqRel);
                if !is_alike {
                    self.record_change(name, before.as_deref(), &summary, count);
                }
            }
            (before, summary, is_alike, capacity_changed)
        };
        // Reservations end when the report that the estimate reads has changed.
        let earlier = before.as_ref().map(|one| &one.view);
        let is_reported = match summary.view.node_capacity() {
            None => {
                earlier.and_then(|view| view.resources.as_ref()) != summary.view.resources.as_ref()
            }
            nodes => earlier.and_then(|view| view.node_capacity()) != nodes,
        };
        if is_reported {
            let mut reported = self.capacity_reported.lock();
            reported.insert(Arc::clone(name), Instant::now());
        }
        let was_ready = before
            .as_ref()
            .is_none_or(|before| before.readiness() == Ready::True);
        let is_resumed =
            before.as_ref().is_some_and(|one| one.is_stopped()) && !summary.is_stopped();
        if (!was_ready || is_resumed) && summary.readiness() == Ready::True {
            self.ready_since
                .lock()
                .insert(Arc::clone(name), Instant::now());
        }
        if !is_alike {
            self.notify(name);
        } else if capacity_changed {
            self.capacity_changes.send_modify(|changes| *changes += 1);
        }
    }

    fn record_change(
        &self,
        name: &Arc<str>,
        before: Option<&ClusterSummary>,
        after: &ClusterSummary,
        count: u64,
    ) {
        if before.is_some_and(|before| before.is_planned_alike(after)) {
            return;
        }
        let mut last_changes = self.last_changes.lock();
        let last = last_changes.entry(Arc::clone(name)).or_default();
        last.planned = count;
        let earlier = before.map(|before| &*before.view);
        if affected_templates(earlier, Some(&after.view)) == AffectedTemplates::All {
            last.opening = count;
        }
    }

    fn remove(&self, name: &str) {
        self.capacity_reported.lock().remove(name);
        self.ready_since.lock().remove(name);
        self.heard.lock().remove(name);
        let removed = {
            let mut clusters = self.clusters.write();
            *self.views.lock() = None;
            *self.ready_counts.lock() = None;
            *self.stops.lock() = None;
            self.last_changes.lock().remove(name);
            clusters.remove_entry(name)
        };
        if let Some((name, _)) = removed {
            self.notify(&name);
        }
    }

    fn notify(&self, name: &Arc<str>) {
        for subscriber in self.subscribers.lock().iter() {
            subscriber.add(Arc::clone(name));
        }
    }

    /// Parses a Cluster's JSON into its summary.
    pub fn summarize(&self, json: &[u8]) -> Result<ClusterSummary, serde_json::Error> {
        self.parser.parse(json)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The list is cached between calls, and every change invalidates it.
    #[test]
    fn cached_views_follow_every_change() {
        let fleet = Fleet::default();
        let put = |name: &str, region: &str| {
            let cluster = json!({"metadata": {"name": name}, "spec": {"region": region}});
            let summary = fleet.summarize(cluster.to_string().as_bytes());
            fleet.update(&name.into(), Some(summary.expect("a cluster")));
        };
        let regions = || -> Vec<String> {
            let (views, _) = fleet.views();
            let views = views.iter();
            views
                .map(|view| format!("{} in {}", view.name, view.region))
                .collect()
        };
        assert_eq!(regions(), [""; 0]);
        put("beta", "west");
        put("alpha", "east");
        assert_eq!(regions(), ["alpha in east", "beta in west"]);
        put("alpha", "north");
        assert_eq!(regions(), ["alpha in north", "beta in west"]);
        fleet.remove("beta");
        assert_eq!(regions(), ["alpha in north"]);
        let (first, _) = fleet.views();
        assert!(Arc::ptr_eq(&first, &fleet.views().0));
    }

    #[test]
    fn abandoned_subscribers_are_dropped() {
        let fleet = Fleet::default();
        let _lasting = fleet.subscribe();
        for _ in 0..10 {
            let _of_a_term = fleet.subscribe();
            assert_eq!(fleet.subscribers.lock().len(), 2);
        }
    }

    #[test]
    fn ready_counts_follow_every_change() {
        let fleet = Fleet::default();
        for (name, status, census) in [
            ("a", "True", (1, 1)),
            ("b", "True", (2, 2)),
            ("a", "Unknown", (1, 2)),
        ] {
            let ready = json!({"type": "Ready", "status": status, "reason": "", "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z"});
            let cluster = json!({"metadata": {"name": name}, "status": {"conditions": [ready]}});
            let summary = fleet.summarize(cluster.to_string().as_bytes());
            fleet.update(&name.into(), Some(summary.expect("a cluster")));
            assert_eq!(fleet.ready_counts(), census);
        }
        fleet.remove("b");
        assert_eq!(fleet.ready_counts(), (0, 1));
    }
}
