//! Reports what a FleetUpgrade needs to know about the member's nodes, in an annotation of the Cluster: the versions of their kubelets, and
//! the PodDisruptionBudgets that would keep them from being drained.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_shared::{
    upgrade::{BlockingBudget, KubeletGroup, NODES_ANNOTATION, NodeReport, minor},
    well_known::WORK_ID_LABEL,
};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use tokio::{sync::watch, time::Instant};

use crate::{
    annotations,
    client::{ApiClient, RequestError},
    status::{
        items::{NodeItem, NodeMeta, NodeSpec, NodeStatus},
        watchers::{ClusterState, NodeSink},
    },
    watcher::{Event, Sink},
};

/// The labels with which EKS, AKS and GKE name a node's pool.
const POOL_LABELS: [&str; 3] = [
    "eks.amazonaws.com/nodegroup",
    "kubernetes.azure.com/agentpool",
    "cloud.google.com/gke-nodepool",
];
/// The most groups, the most nodes of each, and the most budgets that a report names.
const MAX_GROUPS: usize = 30;
const MAX_NODES: usize = 3;
const MAX_BUDGETS: usize = 10;
/// How long unhealthy pods have to exhaust a budget before it is reported. Every rolling update does so for a moment.
const BUDGET_PATIENCE: Duration = Duration::from_mins(1);

/// What a watch has delivered, by name. It is `None` until the first list has ended.
struct Watched<T> {
    all: Option<BTreeMap<String, T>>,
    listed: BTreeMap<String, T>,
}

impl<T> Default for Watched<T> {
    fn default() -> Self {
        Self {
            all: None,
            listed: BTreeMap::new(),
        }
    }
}

impl<T> Watched<T> {
    /// `entry` returns the name of an object, and what to keep of it.
    fn take<I>(&mut self, event: &Event<I>, entry: impl Fn(&I) -> (String, Option<T>)) {
        let (map, item) = match event {
            Event::Restart => return self.listed.clear(),
            Event::Synced => return self.all = Some(std::mem::take(&mut self.listed)),
            Event::Listed(item) => (&mut self.listed, item),
            Event::Changed(item) | Event::Deleted(item) => (self.all.get_or_insert_default(), item),
        };
        match entry(item) {
            (name, Some(kept)) if !matches!(event, Event::Deleted(_)) => {
                map.insert(name, kept);
            }
            (name, _) => drop(map.remove(&name)),
        }
    }
}

#[derive(Default)]
pub(crate) struct Inventory {
    /// The minor version and the pool of each node.
    kubelets: Watched<(u64, String)>,
    budgets: Watched<Exhausted>,
    budget_error: String,
}

#[derive(Clone, Copy)]
struct Exhausted {
    /// Whether it would allow no eviction even if all its pods were healthy.
    is_strict: bool,
    is_delivered: bool,
}

/// A [`NodeItem`] with its version.
#[derive(Deserialize)]
pub(crate) struct Node {
    metadata: NodeMeta,
    #[serde(default)]
    spec: NodeSpec,
    #[serde(default)]
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    allocatable: Option<evenkeel_shared::cluster::ResourceList>,
    conditions: Option<Vec<crate::status::items::NodeCondition>>,
    node_info: NodeInfo,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeInfo {
    kubelet_version: String,
}

/// Notes the versions of the nodes, and hands their events on to the cache of the status.
pub(crate) struct KubeletSink(pub Arc<Mutex<Inventory>>, pub NodeSink);

impl Sink<Node> for KubeletSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<Node>) {
        self.0.lock().kubelets.take(&event, |node| {
            let pool = (POOL_LABELS.iter())
                .find_map(|key| node.metadata.labels.as_ref()?.get(*key).cloned());
            let version = minor(&node.status.node_info.kubelet_version);
            (
                node.metadata.name.clone(),
                version.map(|minor| (minor, pool.unwrap_or_default())),
            )
        });
        let item = |Node {
                        metadata,
                        spec,
                        status,
                    }| NodeItem {
            metadata,
            spec,
            status: NodeStatus {
                allocatable: status.allocatable,
                conditions: status.conditions,
            },
        };
        let event = match event {
            Event::Restart => Event::Restart,
            Event::Synced => Event::Synced,
            Event::Listed(node) => Event::Listed(item(node)),
            Event::Changed(node) => Event::Changed(item(node)),
            Event::Deleted(node) => Event::Deleted(item(node)),
        };
        self.1.take(event).await;
    }

    fn trouble(&mut self, failure: &RequestError) {
        self.1.trouble(failure);
    }
}

#[derive(Deserialize)]
pub(crate) struct Budget {
    metadata: BudgetMeta,
    #[serde(default)]
    status: BudgetStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct BudgetMeta {
    namespace: String,
    name: String,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct BudgetStatus {
    disruptions_allowed: i64,
    desired_healthy: i64,
    expected_pods: i64,
    conditions: Vec<BudgetCondition>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct BudgetCondition {
    reason: String,
}

pub(crate) struct BudgetSink(pub Arc<Mutex<Inventory>>);

impl Sink<Budget> for BudgetSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<Budget>) {
        let mut inventory = self.0.lock();
        inventory.budget_error.clear();
        inventory
            .budgets
            .take(&event, |Budget { metadata, status }| {
                let exhausted = Exhausted {
                    is_strict: status.desired_healthy >= status.expected_pods,
                    is_delivered: (metadata.labels.iter())
                        .any(|all| all.contains_key(WORK_ID_LABEL)),
                };
                // Kubernetes refuses every eviction under a budget whose pods it cannot count.
                let is_broken = status
                    .conditions
                    .iter()
                    .any(|one| one.reason == "SyncFailed");
                let is_exhausted =
                    (status.expected_pods > 0 || is_broken) && status.disruptions_allowed == 0;
                (
                    format!("{}/{}", metadata.namespace, metadata.name),
                    is_exhausted.then_some(exhausted),
                )
            });
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(error = %failure, "failed to watch PodDisruptionBudgets in the member cluster");
        let mut inventory = self.0.lock();
        if inventory.budgets.all.is_none() || failure.code() == Some(403) {
            inventory.budget_error = format!("{:.200}", failure.to_string());
        }
    }
}

impl Inventory {
    /// Returns `None` until the first lists have ended. `since` has the time at which each budget was first found exhausted.
    fn report(&self, since: &mut BTreeMap<String, Instant>) -> Option<NodeReport> {
        let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
        for (name, group) in self.kubelets.all.as_ref()? {
            let names = groups.entry(group).or_default();
            names.extend((names.len() < MAX_NODES).then_some(name));
        }
        let kubelets = groups
            .into_iter()
            .take(MAX_GROUPS)
            .map(|((minor, pool), names)| KubeletGroup {
                minor: *minor,
                pool: pool.clone(),
                nodes: names.into_iter().cloned().collect(),
            });
        let mut report = NodeReport {
            kubelets: kubelets.collect(),
            budget_error: self.budget_error.clone(),
            ..NodeReport::default()
        };
        if report.budget_error.is_empty() {
            let exhausted = self.budgets.all.as_ref()?;
            since.retain(|name, _| exhausted.contains_key(name));
            for (name, one) in exhausted {
                if since
                    .entry(name.clone())
                    .or_insert_with(Instant::now)
                    .elapsed()
                    >= BUDGET_PATIENCE
                    || one.is_strict
                {
                    report.budgets.push(BlockingBudget {
                        name: name.clone(),
                        delivered: one.is_delivered,
                    });
                }
            }
            report.budgets.sort_by_key(|one| one.delivered);
            report.budgets.truncate(MAX_BUDGETS);
        }
        Some(report)
    }
}

/// Keeps the report current, until the task is aborted. It writes only when the report has changed.
pub(crate) async fn run(
    control: ApiClient,
    inventory: Arc<Mutex<Inventory>>,
    cluster: watch::Receiver<ClusterState>,
    period: Duration,
) {
    let mut since = BTreeMap::new();
    loop {
        let report = inventory.lock().report(&mut since);
        if let Some(report) = &report {
            annotations::write(
                &control,
                &cluster,
                NODES_ANNOTATION,
                &json!(report).to_string(),
            )
            .await;
        }
        tokio::time::sleep(if report.is_some() {
            period
        } else {
            period.min(Duration::from_secs(1))
        })
        .await;
    }
}
