//! Keeps an EndpointReport for each GlobalEndpoint in the clusters of its source, and has their agents watch for them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use evenkeel_api::{
    kind::Kind,
    loopback::{Client, Preconditions},
    status::StatusError,
};
use evenkeel_planner::relations::index::edges::Edges;
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    names,
    traffic::{
        GROUP, GlobalEndpoint,
        report::{EndpointReport, EndpointReportSpec, REQUEST_ANNOTATION},
    },
};
use evenkeel_store::{Event, EventKind, Key, Resource};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use serde_json::json;

use super::read;
use crate::{cluster_requests, propagation::Scheduler};

/// The writes that share a commit.
const MAX_WRITES: usize = 16;

pub(super) fn resource() -> Resource {
    Resource::new(GROUP, "endpointreports")
}

/// Returns the key of a GlobalEndpoint's report in a cluster.
pub(super) fn key(namespace: &str, name: &str, cluster: &str) -> Key {
    let name = names::unique_name(GROUP, GlobalEndpoint::KIND, namespace, name);
    Key::new(
        resource(),
        Some(&names::execution_namespace(cluster)),
        &name,
    )
}

fn cluster_of(report: &Key) -> &str {
    report
        .namespace()
        .and_then(names::cluster_of_namespace)
        .unwrap_or_default()
}

pub(super) struct Reports {
    client: Client,
    kind: Arc<Kind>,
    /// From each report to its GlobalEndpoint.
    owners: Edges,
}

impl Reports {
    pub(super) fn new(client: Client, kind: Arc<Kind>) -> Self {
        Self {
            client,
            kind,
            owners: Edges::default(),
        }
    }

    /// Takes an event of a report. Returns its GlobalEndpoint.
    pub(super) fn see(&self, event: &Event) -> Option<Key> {
        let report: EndpointReport = serde_json::from_slice(&event.object.json).ok()?;
        let (namespace, name) = report.spec.global_endpoint.split_once('/')?;
        let endpoint = Key::new(super::endpoints(), Some(namespace), name);
        let mut owners = BTreeSet::new();
        if event.kind != EventKind::Deleted {
            owners.insert(endpoint.clone());
        }
        self.owners.set(&event.object.key, &owners);
        Some(endpoint)
    }

    /// Writes the reports for some clusters, and deletes the others. One stays for a cluster in the records, because it says whether
    /// the address is still held.
    pub(super) async fn sync(
        &self,
        endpoint: &Key,
        specs: &BTreeMap<String, EndpointReportSpec>,
        published: &BTreeSet<&str>,
    ) -> Result<(), StatusError> {
        let namespace = endpoint.namespace().unwrap_or_default();
        let mut changes = Vec::new();
        for (cluster, spec) in specs {
            changes.push(self.write(key(namespace, endpoint.name(), cluster), Some(spec)));
        }
        for report in self.owners.sources_of(endpoint) {
            let cluster = cluster_of(&report);
            if !specs.contains_key(cluster) && !published.contains(cluster) {
                changes.push(self.write(report, None));
            }
        }
        let results: Vec<_> = stream::iter(changes)
            .buffer_unordered(MAX_WRITES)
            .collect()
            .await;
        results.into_iter().collect()
    }

    async fn write(&self, key: Key, spec: Option<&EndpointReportSpec>) -> Result<(), StatusError> {
        let stored = read::<EndpointReport>(self.client.server().store(), &key);
        match (stored, spec) {
            (None, Some(spec)) => {
                let report = EndpointReport::new(key.name(), spec.clone());
                Box::pin(self.client.add(&self.kind, key.namespace(), json!(report))).await
            }
            (Some(mut stored), Some(spec)) if stored.spec != *spec => {
                stored.spec = spec.clone();
                Box::pin(
                    self.client
                        .replace(&self.kind, key.namespace(), json!(stored)),
                )
                .await
            }
            (Some(_), None) => {
                Box::pin(self.client.delete(
                    &self.kind,
                    key.namespace(),
                    key.name(),
                    &Preconditions::default(),
                ))
                .await
            }
            _ => Ok(()),
        }
    }
}

/// Annotates the Clusters that have reports.
pub(super) struct Requests {
    pub client: Client,
    pub clusters: Arc<Kind>,
    pub scheduler: Arc<Scheduler>,
    /// By cluster.
    pub reports: Mutex<HashMap<String, HashSet<Key>>>,
}

impl Requests {
    fn see(&self, event: &Event) {
        let report = &event.object.key;
        let mut all = self.reports.lock();
        let reports = all.entry(cluster_of(report).to_owned()).or_default();
        if event.kind == EventKind::Deleted {
            reports.remove(report);
        } else {
            reports.insert(report.clone());
        }
        if reports.is_empty() {
            all.remove(cluster_of(report));
        }
    }

    /// Returns whether a Cluster is to have the annotation, if that is a change.
    fn change(&self, cluster: &str) -> Option<bool> {
        let is_wanted = self.reports.lock().contains_key(cluster);
        let is_annotated = self
            .scheduler
            .fleet()
            .get(cluster)?
            .annotations
            .contains_key(REQUEST_ANNOTATION);
        if is_wanted == is_annotated {
            None
        } else {
            Some(is_wanted)
        }
    }
}

impl evenkeel_runtime::Controller for Requests {
    type Key = Arc<str>;
    const NAME: &'static str = "endpoint_requests";
    const CONCURRENCY: usize = 16;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        let queue = WorkQueue::<Self::Key>::default();
        let this = Arc::clone(self);
        let clusters = queue.clone();
        let see = move |event: &Event| {
            if event.kind != EventKind::Modified {
                this.see(event);
                clusters.add(cluster_of(&event.object.key).into());
            }
        };
        runtime.watch(resource(), see).await;
        let this = Arc::clone(self);
        let clusters = queue.clone();
        let changes = self.scheduler.fleet().subscribe();
        runtime.spawn_task(async move {
            loop {
                let changed = changes.take().into_iter();
                clusters.add_all(
                    changed
                        .filter(|name| this.change(name).is_some())
                        .collect::<Vec<_>>(),
                );
                changes.wait().await;
            }
        });
        queue
    }

    async fn reconcile(&self, cluster: Self::Key) -> ReconcileResult {
        match self.change(&cluster) {
            Some(is_wanted) => {
                cluster_requests::set(
                    &self.client,
                    &self.clusters,
                    &cluster,
                    REQUEST_ANNOTATION,
                    is_wanted,
                )
                .await
            }
            None => ReconcileResult::Done,
        }
    }
}
