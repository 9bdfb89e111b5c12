//! Starts the watches, API discovery, the topology reporter and the Work controller for one member.

use std::{sync::Arc, time::Duration};

use evenkeel_shared::cluster::Cluster;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
};

use crate::{
    client::Caller,
    deliver::{Engine, works_of},
    metrics::Metrics,
    status::{
        cache::Census,
        items::{NodeItem, PodItem},
        pod_locations::Asked,
        report,
        report::Report,
        summary::{node_summary, resource_summary},
        topology::Surveyor,
        watchers::{Count, NodeSink, PodSink, Served, Standing, keep_served},
    },
    watcher::{Target, follow},
};

/// The clients and settings that are needed to manage one member.
pub struct Site {
    /// The name of the member's Cluster.
    pub cluster: String,
    pub control: Caller,
    pub member: Caller,
    /// The current Cluster object.
    pub standing: watch::Receiver<Standing>,
    /// Whether the Cluster's Ready condition is True. Failed Works are retried when it becomes True.
    pub ready: watch::Receiver<bool>,
    /// The node labels that are reported in addition to the default topology labels.
    pub topology_keys: Vec<String>,
    /// The interval between topology reports.
    pub period: Duration,
    pub metrics: Metrics,
}

/// The cached nodes, pods and API discovery data from which a Cluster's status is computed.
pub struct Findings {
    census: Arc<Mutex<Census>>,
    served: watch::Receiver<Served>,
    counted: watch::Receiver<bool>,
    metrics: Metrics,
}

impl Site {
    /// Spawns all tasks for the member into `tasks`. They run until they are aborted.
    pub fn open(self, tasks: &mut JoinSet<()>) -> Findings {
        let Self {
            cluster,
            control,
            member,
            standing,
            ready,
            topology_keys,
            period,
            metrics,
        } = self;
        let census = Arc::new(Mutex::new(Census::with_labels(topology_keys)));
        let (complete, counted) = watch::channel(false);
        let count = Count {
            census: Arc::clone(&census),
            complete,
        };
        let (sender, served) = watch::channel(Served::default());
        let discover = Arc::new(Notify::new());
        let everything = |path: &str| Target {
            path: path.to_owned(),
            selector: String::new(),
        };
        tasks.spawn(follow::<NodeItem>(
            member.client().clone(),
            everything("/api/v1/nodes"),
            metrics.clone(),
            NodeSink(count.clone()),
        ));
        tasks.spawn(follow::<PodItem>(
            member.client().clone(),
            everything("/api/v1/pods"),
            metrics.clone(),
            PodSink(count),
        ));
        tasks.spawn(keep_served(member.clone(), sender, Arc::clone(&discover)));
        let asked = Arc::new(Asked::default());
        let surveyor = Surveyor {
            control: control.clone(),
            works: works_of(&cluster),
            cluster: cluster.clone(),
            census: Arc::clone(&census),
            counted: counted.clone(),
            asked: Arc::clone(&asked),
            standing,
            period,
        };
        tasks.spawn(surveyor.run());
        let engine = Engine {
            cluster,
            control,
            member,
            served: served.clone(),
            discover,
            ready,
            asked,
            metrics: metrics.clone(),
        };
        tasks.spawn(engine.run());
        Findings {
            census,
            served,
            counted,
            metrics,
        }
    }
}

impl Findings {
    /// Returns whether API discovery and the first lists of nodes and pods have completed.
    pub fn is_complete(&self) -> bool {
        self.served.borrow().known && *self.counted.borrow()
    }

    /// Waits until the discovery data changes or the node and pod cache has synced.
    pub async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.served.changed() => {}
            Ok(()) = self.counted.changed() => {}
            else => std::future::pending().await,
        }
    }

    /// Returns the Cluster's status fields that are known so far, except for the Ready condition.
    pub fn report(&self, cluster: &Cluster, now: Timestamp) -> Report {
        let served = self.served.borrow().clone();
        let census = self.census.lock();
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        self.metrics.nodes.set(count(census.node_count()));
        self.metrics.pods.set(count(census.pod_count()));
        let counted = census.is_complete();
        Report {
            ready: None,
            complete: served
                .known
                .then(|| report::complete(&served.catalogue, now)),
            version: served.version,
            apis: served.known.then(|| served.catalogue.enablements()),
            nodes: counted.then(|| node_summary(&census)),
            resources: counted.then(|| resource_summary(&census, &cluster.spec.resource_models)),
        }
    }
}
