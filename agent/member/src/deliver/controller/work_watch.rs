//! Lists the versions of the cluster's Works, and watches their [outlines](evenkeel_shared::outline).

use evenkeel_shared::{
    names::execution_namespace,
    outline::{Detail, workload_digest},
    work::{Work, WorkSpec, WorkStatus, WorkloadTemplate},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::mpsc;

use super::{gate::Gate, witness::Witness};
use crate::{
    client::RequestError,
    deliver::store::{Head, WorkStore},
    metrics::Metrics,
    watcher::{Event, Sink, WatchTarget, list_and_watch},
};

/// Returns the API path of a cluster's Works.
pub fn works_path(cluster: &str) -> String {
    let namespace = execution_namespace(cluster);
    format!("/apis/work.karmada.io/v1alpha1/namespaces/{namespace}/works")
}

/// A Work in any of the forms in which the control plane sends it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ReceivedWork {
    metadata: ObjectMeta,
    spec: Option<ReceivedSpec>,
    status: Option<WorkStatus>,
    pub digest: String,
    workload_digest: String,
    pub size: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ReceivedSpec {
    workload: Option<Box<RawValue>>,
    suspend_dispatching: Option<bool>,
    preserve_resources_on_deletion: Option<bool>,
}

impl ReceivedWork {
    pub(crate) fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    pub(crate) fn version(&self) -> u64 {
        let version = self
            .metadata
            .resource_version
            .as_deref()
            .unwrap_or_default();
        version.parse().unwrap_or(0)
    }

    /// Returns whether this only names a version of a Work.
    pub(crate) fn is_version(&self) -> bool {
        self.spec.is_none() && self.workload_digest.is_empty() && !self.digest.is_empty()
    }

    /// Returns the head of an outline or of a whole Work, and the workload if it was sent.
    pub(crate) fn into_parts(mut self) -> (Head, Option<Box<RawValue>>) {
        self.metadata.managed_fields = None;
        let mut spec = self.spec.unwrap_or_default();
        // An earlier control plane sends whole Works without digests.
        if self.workload_digest.is_empty() {
            self.workload_digest =
                workload_digest(spec.workload.get_or_insert_with(empty_workload).get());
        }
        let head = Head {
            work: Work {
                metadata: self.metadata,
                spec: WorkSpec {
                    workload: WorkloadTemplate::default(),
                    suspend_dispatching: spec.suspend_dispatching.unwrap_or_default(),
                    preserve_resources_on_deletion: spec
                        .preserve_resources_on_deletion
                        .unwrap_or_default(),
                },
                status: self.status,
            },
            digest: self.digest,
            workload_digest: self.workload_digest,
            workload_bytes: spec
                .workload
                .as_ref()
                .map_or(0, |workload| workload.get().len()),
            is_outdated: false,
        };
        (head, spec.workload)
    }
}

pub(crate) fn empty_workload() -> Box<RawValue> {
    RawValue::from_string("{}".to_owned()).expect("that is JSON")
}

pub(crate) enum WorkEvent {
    Watched(Box<Event<ReceivedWork>>),
    /// The Cluster, as it was after a list of Works had begun to arrive.
    Cluster(Gate),
    /// The control plane does not answer.
    Unreachable,
}

struct WorkSink {
    events: mpsc::Sender<WorkEvent>,
    store: WorkStore,
    witness: Witness,
    /// The revision from which the last watch could not resume, or 0.
    expired: u64,
    /// Whether a list has been asked for, and nothing of it has arrived.
    is_listing: bool,
}

impl Sink<ReceivedWork> for WorkSink {
    const LIST_FORMAT: &'static str = Detail::Version.accept();
    const WATCH_FORMAT: &'static str = Detail::Outline.accept();

    async fn take(&mut self, event: Event<ReceivedWork>) {
        let was_listing = std::mem::replace(&mut self.is_listing, matches!(event, Event::Restart));
        if was_listing
            && !self.is_listing
            && let Some(gate) = self.witness.clone().testify(self.expired).await
        {
            let _ = self.events.send(WorkEvent::Cluster(gate)).await;
        }
        if let Event::Deleted(work) = &event {
            self.witness.see_work(work.version());
        }
        if self.store.is_congested() {
            self.store.flush().await;
        }
        // The receiver is dropped only at shutdown.
        let _ = self.events.send(WorkEvent::Watched(Box::new(event))).await;
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(error = %failure, "failed to watch Works, using the stored ones");
        if failure.is_outage() {
            // The next attempt says it again.
            let _ = self.events.try_send(WorkEvent::Unreachable);
        }
    }

    fn expired(&mut self, version: &str) {
        self.expired = version.parse().unwrap_or(0);
    }
}

/// Lists and watches the Works until the task is aborted.
pub(super) async fn watch_works(
    witness: Witness,
    store: WorkStore,
    metrics: Metrics,
    events: mpsc::Sender<WorkEvent>,
) {
    let control = witness.control.clone();
    let target = WatchTarget {
        path: works_path(&witness.cluster),
        selector: String::new(),
    };
    let sink = WorkSink {
        events,
        store,
        witness,
        expired: 0,
        is_listing: false,
    };
    list_and_watch(control, target, metrics, sink).await;
}
