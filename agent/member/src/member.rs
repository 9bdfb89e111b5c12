//! Starts the watches, API discovery, the reporters of topology, metrics, endpoints, nodes and deprecated APIs, and the Work controller for a member.

use std::{sync::Arc, time::Duration};

use evenkeel_shared::{cluster::Cluster, witness::Memory};
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
};

use crate::{
    autoscaling,
    client::ApiClient,
    deliver::{Progress, Witness, WorkController, report_backlog, store::WorkStore, works_path},
    deprecations, inquiries,
    metrics::Metrics,
    nodes::{self, BudgetSink, Inventory, KubeletSink},
    status::{
        cache::NodePodCache,
        capacity::{AdditionKind, AdditionSink, CapacityInputs, QuotaSink},
        devices::DeviceCounter,
        items::PodItem,
        pod_locations::PodLocationIndex,
        report,
        report::StatusReport,
        summary::{node_summary, plausible, resource_summary},
        topology::TopologyReporter,
        watchers::{CacheHandle, ClusterState, DiscoveryState, NodeSink, PodSink, run_discovery},
    },
    traffic,
    watcher::{WatchTarget, list_and_watch},
};

/// The clients and settings that are needed to manage one member.
pub struct MemberRuntime {
    /// The name of the member's Cluster.
    pub cluster: String,
    pub control: ApiClient,
    pub member: ApiClient,
    /// The current Cluster object.
    pub standing: watch::Receiver<ClusterState>,
    /// Whether the Cluster's Ready condition is True. Failed Works are retried when it becomes True.
    pub ready: watch::Receiver<bool>,
    /// The node labels that are reported in addition to the default topology labels.
    pub topology_keys: Vec<String>,
    /// The interval between topology reports.
    pub period: Duration,
    pub metrics: Metrics,
    /// What the agent remembers of the control plane's store. The caller may persist it.
    pub memory: watch::Sender<Memory>,
    pub store: WorkStore,
    /// Announces how far the Work controller has come.
    pub progress: watch::Sender<Progress>,
}

/// The cached nodes, pods and API discovery data from which a Cluster's status is computed.
pub struct StatusSource {
    cache: Arc<Mutex<NodePodCache>>,
    discovery: watch::Receiver<DiscoveryState>,
    synced: watch::Receiver<bool>,
    capacity: Arc<CapacityInputs>,
    metrics: Metrics,
}

impl MemberRuntime {
    /// Spawns all tasks for the member into `tasks`. They run until they are aborted.
    pub fn open(self, tasks: &mut JoinSet<()>) -> StatusSource {
        let Self {
            cluster,
            control,
            member,
            standing: current,
            ready,
            topology_keys,
            period,
            metrics,
            memory,
            store,
            progress,
        } = self;
        let cache = Arc::new(Mutex::new(NodePodCache::with_labels(topology_keys)));
        let (complete, synced) = watch::channel(false);
        let count = CacheHandle {
            census: Arc::clone(&cache),
            complete,
        };
        let (sender, served) = watch::channel(DiscoveryState::default());
        let discover = Arc::new(Notify::new());
        let watch_all = |path: &str| WatchTarget {
            path: path.to_owned(),
            selector: String::new(),
        };
        let inventory = Arc::<Mutex<Inventory>>::default();
        tasks.spawn(list_and_watch(
            member.client().clone(),
            watch_all("/api/v1/nodes"),
            metrics.clone(),
            KubeletSink(Arc::clone(&inventory), NodeSink(count.clone())),
        ));
        tasks.spawn(list_and_watch(
            member.client().clone(),
            watch_all("/apis/policy/v1/poddisruptionbudgets"),
            metrics.clone(),
            BudgetSink(Arc::clone(&inventory)),
        ));
        tasks.spawn(nodes::run(
            control.clone(),
            inventory,
            current.clone(),
            period,
        ));
        tasks.spawn(list_and_watch::<PodItem>(
            member.client().clone(),
            watch_all("/api/v1/pods"),
            metrics.clone(),
            PodSink(count),
        ));
        let capacity = Arc::new(CapacityInputs::default());
        tasks.spawn(list_and_watch(
            member.client().clone(),
            watch_all("/api/v1/resourcequotas"),
            metrics.clone(),
            QuotaSink::new(Arc::clone(&capacity)),
        ));
        for kind in [AdditionKind::LimitRange, AdditionKind::RuntimeClass] {
            tasks.spawn(list_and_watch(
                member.client().clone(),
                watch_all(kind.path()),
                metrics.clone(),
                AdditionSink::new(Arc::clone(&capacity), kind),
            ));
        }
        let devices = DeviceCounter {
            member: member.clone(),
            metrics: metrics.clone(),
            cache: Arc::clone(&cache),
            capacity: Arc::clone(&capacity),
        };
        tasks.spawn(devices.run(served.clone()));
        tasks.spawn(run_discovery(member.clone(), sender, Arc::clone(&discover)));
        tasks.spawn(autoscaling::run(
            control.clone(),
            member.clone(),
            current.clone(),
        ));
        tasks.spawn(deprecations::run(
            control.clone(),
            member.clone(),
            current.clone(),
        ));
        tasks.spawn(inquiries::run(
            control.clone(),
            member.clone(),
            current.clone(),
            served.clone(),
        ));
        tasks.spawn(traffic::run(
            control.clone(),
            traffic::Watches::new(member.clone(), &cluster, served.clone(), metrics.clone()),
            current.clone(),
        ));
        let pod_locations = Arc::new(PodLocationIndex::default());
        let reporter = TopologyReporter {
            control: control.clone(),
            works: works_path(&cluster),
            cluster: cluster.clone(),
            census: Arc::clone(&cache),
            counted: synced.clone(),
            asked: Arc::clone(&pod_locations),
            standing: current.clone(),
            period,
        };
        tasks.spawn(reporter.run(Arc::clone(&capacity)));
        progress.send_replace(Progress::default());
        tasks.spawn(report_backlog(
            control.clone(),
            current.clone(),
            progress.subscribe(),
        ));
        let engine = WorkController {
            store,
            progress,
            witness: Witness {
                control: control.clone(),
                cluster: cluster.clone(),
                memory,
            },
            cluster,
            control,
            member,
            served: served.clone(),
            discover,
            ready,
            asked: pod_locations,
            metrics: metrics.clone(),
        };
        tasks.spawn(engine.run(current));
        StatusSource {
            cache,
            discovery: served,
            synced,
            capacity,
            metrics,
        }
    }
}

impl StatusSource {
    /// Returns whether API discovery and the first lists of nodes and pods have completed.
    pub fn is_complete(&self) -> bool {
        self.discovery.borrow().known && *self.synced.borrow()
    }

    /// Waits until the discovery data changes or the node and pod cache has synced.
    pub async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.discovery.changed() => {}
            Ok(()) = self.synced.changed() => {}
            else => std::future::pending().await,
        }
    }

    /// Returns the Cluster's status fields that are known so far, except for the Ready condition.
    pub fn report(&self, cluster: &Cluster, now: Timestamp) -> StatusReport {
        let served = self.discovery.borrow().clone();
        let cache = self.cache.lock();
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        self.metrics.nodes.set(count(cache.node_count()));
        self.metrics.pods.set(count(cache.pod_count()));
        let synced = cache.is_complete();
        self.capacity.status_reported.notify_one();
        StatusReport {
            ready: None,
            complete: served
                .known
                .then(|| report::complete(&served.catalogue, now)),
            version: served.version,
            apis: served.known.then(|| served.catalogue.enablements()),
            nodes: synced.then(|| node_summary(&cache)),
            resources: synced
                .then(|| plausible(resource_summary(&cache, &cluster.spec.resource_models))),
        }
    }
}
