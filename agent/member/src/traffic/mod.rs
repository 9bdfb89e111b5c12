//! Keeps the status of the cluster's EndpointReports, which say whether the source of a GlobalEndpoint can answer requests.
//!
//! - [`path`]: follows a source to its addresses and its backends
//! - [`addresses`]: judges each address
//! - [`endpoints`]: counts the endpoints of a Service by their workloads
//! - [`objects`]: reads Services, Ingresses and the kinds of Gateway API
//! - [`watches`]: watches what the paths have read, and nothing else

mod addresses;
mod endpoints;
mod objects;
mod path;
mod watches;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_shared::traffic::report::{EndpointReport, EndpointReportStatus, REQUEST_ANNOTATION};
use serde_json::json;
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use self::watches::Reader;
pub(crate) use self::watches::Watches;
use crate::{
    annotations,
    client::{ApiClient, RequestError},
    clock,
    status::watchers::ClusterState,
    watcher::{Event, Sink, WatchTarget, escape, list_and_watch},
};

/// The time for which a change waits for further ones. Pods come and go in bursts.
const DEBOUNCE: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Reports for as long as the Cluster asks for it, until the task is aborted.
pub(crate) async fn run(
    control: ApiClient,
    watches: Watches,
    mut cluster: watch::Receiver<ClusterState>,
) {
    let is_asked = |state: &ClusterState| !annotations::read(state, REQUEST_ANNOTATION).is_empty();
    let watches = Arc::new(watches);
    let collection = format!(
        "/apis/{}/namespaces/{}/endpointreports",
        EndpointReport::API_VERSION,
        watches.work_namespace
    );
    while cluster.wait_for(is_asked).await.is_ok() {
        let target = WatchTarget {
            path: collection.clone(),
            selector: String::new(),
        };
        let sink = ReportSink {
            control: control.clone(),
            collection: collection.clone(),
            watches: Arc::clone(&watches),
            reporters: BTreeMap::new(),
            listed: BTreeSet::new(),
        };
        let is_unasked = async { cluster.wait_for(|state| !is_asked(state)).await.is_ok() };
        tokio::select! {
            () = list_and_watch(control.clone(), target, watches.metrics.clone(), sink) => {}
            true = is_unasked => {}
        }
    }
    std::future::pending::<()>().await;
}

/// Runs one task for each EndpointReport.
struct ReportSink {
    control: ApiClient,
    collection: String,
    watches: Arc<Watches>,
    reporters: BTreeMap<String, (watch::Sender<EndpointReport>, AbortOnDropHandle<()>)>,
    /// The names in the list that is under way.
    listed: BTreeSet<String>,
}

impl ReportSink {
    fn put(&mut self, mut report: EndpointReport) {
        report.metadata.managed_fields = None;
        if let Some((sender, _)) = self.reporters.get(report.name()) {
            sender.send_replace(report);
            return;
        }
        let name = report.name().to_owned();
        let (sender, report) = watch::channel(report);
        let reporter = Reporter {
            control: self.control.clone(),
            path: format!("{}/{}/status", self.collection, escape(&name)),
            watches: Arc::clone(&self.watches),
            report,
        };
        let task = AbortOnDropHandle::new(tokio::spawn(reporter.run()));
        self.reporters.insert(name, (sender, task));
    }
}

impl Sink<EndpointReport> for ReportSink {
    async fn take(&mut self, event: Event<EndpointReport>) {
        match event {
            Event::Restart => self.listed.clear(),
            Event::Listed(report) => {
                self.listed.insert(report.name().to_owned());
                self.put(report);
            }
            Event::Synced => {
                let listed = std::mem::take(&mut self.listed);
                self.reporters.retain(|name, _| listed.contains(name));
            }
            Event::Changed(report) => self.put(report),
            Event::Deleted(report) => drop(self.reporters.remove(report.name())),
        }
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(error = %failure, "failed to watch EndpointReports");
    }
}

struct Reporter {
    control: ApiClient,
    path: String,
    watches: Arc<Watches>,
    report: watch::Receiver<EndpointReport>,
}

impl Reporter {
    async fn run(mut self) {
        let mut reader = Reader::new(Arc::clone(&self.watches));
        loop {
            // The earlier reader lives until the new one has read, so the watches that both need go on.
            let mut next = Reader::new(Arc::clone(&self.watches));
            // The state of a round is large, and is not kept for the wait.
            match Box::pin(self.report_once(&mut next)).await {
                Ok(()) => reader = next,
                Err(error) => {
                    tracing::debug!(path = self.path, %error, "failed to update an EndpointReport");
                    reader.absorb(next);
                    reader.read_again_within(RETRY_DELAY);
                }
            }
            tokio::select! {
                () = reader.changed() => {}
                Ok(()) = self.report.changed() => {}
            }
            sleep(DEBOUNCE).await;
        }
    }

    async fn report_once(&mut self, reader: &mut Reader) -> Result<(), RequestError> {
        let _turn = self.watches.turns.acquire().await;
        let report = self.report.borrow_and_update().clone();
        let before = report.status.unwrap_or_default();
        let mut status = match path::follow(reader, &report.spec, &before, clock::now()).await {
            Ok(status) => status,
            // The health probe reports a member that does not answer.
            Err(error) if error.is_passing() => return Err(error),
            Err(error) => {
                reader.read_again_within(RETRY_DELAY * 15);
                EndpointReportStatus {
                    error: error.to_string(),
                    ..before.clone()
                }
            }
        };
        status.observed_generation = report.metadata.generation.unwrap_or(0);
        if status != before {
            let patch = json!([
                {"op": "replace", "path": "/metadata/resourceVersion", "value": report.metadata.resource_version},
                {"op": "add", "path": "/status", "value": status},
            ]);
            self.control.json_patch(&self.path, &patch).await?;
        }
        Ok(())
    }
}
