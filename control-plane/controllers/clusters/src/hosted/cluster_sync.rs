//! Copies a HostedCluster's provider, version and phase to the Cluster of the same name, as annotations that
//! `kubectl get clusters -o wide` prints. Drains that Cluster while a deletion asks for it.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{kind::Kind, loopback::Client, status::StatusError};
use evenkeel_control_plane_common::{
    cache::fleet::Fleet,
    maintenance::{Drainer, HOSTED_TAINTS},
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    hosted::{FINALIZER, HOSTED_PHASE, HOSTED_PROVIDER, HOSTED_VERSION, Provider},
    well_known,
};
use evenkeel_store::{Key, Store};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::install::is_paired;

pub(crate) const DRAINER: Drainer = Drainer {
    annotation: HOSTED_TAINTS,
    value: None,
};

/// The number of Clusters that are patched concurrently.
const CONCURRENCY: usize = 8;

/// The controller that annotates each Cluster with the state of its HostedCluster.
pub(crate) struct ClusterSync {
    pub store: Store,
    pub client: Client,
    pub clusters: Arc<Kind>,
    pub hosted: Arc<Kind>,
    pub fleet: Arc<Fleet>,
}

/// Returns the annotations that a Cluster should have. Without a HostedCluster, all values are null.
fn desired(hosted: Option<&Value>) -> Value {
    let config = hosted.and_then(|hosted| Provider::of(&hosted["spec"]));
    let status = hosted.map(|hosted| &hosted["status"]);
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let version = config.zip(status).and_then(|((provider, _), status)| {
        text(&status[provider.status_field()]["upstreamSpec"]["kubernetesVersion"])
    });
    json!({
        HOSTED_PROVIDER: config.map(|(provider, _)| provider.name()),
        HOSTED_VERSION: version,
        HOSTED_PHASE: status.and_then(|status| text(&status["phase"])),
    })
}

/// A Cluster of which only the annotations are decoded. A whole Cluster is 8 kB of JSON and ten times that when decoded, and
/// every cluster in the fleet is reconciled.
#[derive(Deserialize)]
struct PartialCluster {
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    annotations: Option<Map<String, Value>>,
}

/// Returns a merge patch with the desired annotations that differ from those in a Cluster's JSON, or `None` if none do.
fn annotation_patch(cluster: &[u8], desired: Value) -> Option<Value> {
    let partial: PartialCluster = serde_json::from_slice(cluster).ok()?;
    let current = partial.metadata.annotations.unwrap_or_default();
    let Value::Object(desired) = desired else {
        return None;
    };
    let differ = desired.into_iter();
    let differ = differ.filter(|(name, value)| current.get(name).unwrap_or(&Value::Null) != value);
    let differ = differ.collect::<Map<_, _>>();
    (!differ.is_empty()).then(|| json!({"metadata": {"annotations": differ}}))
}

/// Returns a merge patch that keeps a Cluster drained, or that takes the drain back once the cloud's cluster is to stay.
fn drain_patch(cluster: &Value, hosted: Option<&Value>) -> Option<Value> {
    let is_wanted = hosted.is_some_and(|hosted| {
        let mut finalizers = hosted["metadata"]["finalizers"]
            .as_array()
            .into_iter()
            .flatten();
        hosted["status"]["drainTime"].is_string()
            && finalizers.any(|name| name == FINALIZER)
            && is_paired(hosted, cluster)
    });
    if is_wanted {
        DRAINER.drain(cluster)
    } else {
        DRAINER.release(cluster)
    }
}

impl evenkeel_runtime::Controller for ClusterSync {
    type Key = Arc<str>;
    const NAME: &'static str = "hosted_cluster_sync";
    const CONCURRENCY: usize = CONCURRENCY;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        let queue = self.fleet.subscribe();
        let changes = queue.clone();
        runtime
            .watch(self.hosted.resource(), move |event| {
                changes.add(event.object.key.name().into());
            })
            .await;
        queue
    }

    async fn reconcile(&self, name: Arc<str>) -> ReconcileResult {
        let read = |kind: &Kind| self.store.get(&Key::new(kind.resource(), None, &name));
        let Some(cluster) = read(&self.clusters) else {
            return ReconcileResult::Done;
        };
        let hosted = read(&self.hosted);
        let hosted: Option<Value> =
            hosted.and_then(|hosted| serde_json::from_slice(&hosted.json).ok());
        let is_deleting = hosted
            .as_ref()
            .is_some_and(|one| one["metadata"]["deletionTimestamp"].is_string());
        let may_drain =
            is_deleting || annotation_patch(&cluster.json, json!({HOSTED_TAINTS: null})).is_some();
        let whole = may_drain
            .then(|| serde_json::from_slice(&cluster.json).ok())
            .flatten();
        let drain = whole.and_then(|whole| drain_patch(&whole, hosted.as_ref()));
        let Some(patch) =
            drain.or_else(|| annotation_patch(&cluster.json, desired(hosted.as_ref())))
        else {
            return ReconcileResult::Done;
        };
        match self.write(&name, &patch).await {
            // The other patch may still be due.
            Ok(()) if may_drain => ReconcileResult::RequeueAfter(Duration::ZERO),
            Ok(()) => ReconcileResult::Done,
            // The Cluster was deleted in the meantime.
            Err(failure) if failure.code.as_u16() == 404 => ReconcileResult::Done,
            Err(failure) => {
                tracing::warn!(cluster = %name, error = %failure.message, "failed to annotate Cluster with the state of its HostedCluster");
                ReconcileResult::Failed
            }
        }
    }
}

impl ClusterSync {
    async fn write(&self, name: &str, patch: &Value) -> Result<(), StatusError> {
        let manager = well_known::CONTROL_PLANE_MANAGER;
        self.client
            .patch_merge(&self.clusters, None, name, None, patch, manager)
            .await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_annotations_are_patched() {
        let hosted = json!({
            "spec": {"gkeConfig": {}},
            "status": {"phase": "Active", "gkeStatus": {"upstreamSpec": {"kubernetesVersion": "1.34.1-gke.1"}}},
        });
        let new = json!({"spec": {"eksConfig": {}}});
        let all =
            json!({HOSTED_PROVIDER: "GKE", HOSTED_VERSION: "1.34.1-gke.1", HOSTED_PHASE: "Active"});
        let mut older = all.clone();
        older[HOSTED_VERSION] = "1.33".into();
        let table = [
            ("nothing", None, json!({}), None),
            (
                "all of it",
                Some(&hosted),
                json!({"a": "b"}),
                Some(all.clone()),
            ),
            ("unchanged", Some(&hosted), all.clone(), None),
            (
                "an upgrade",
                Some(&hosted),
                older,
                Some(json!({HOSTED_VERSION: "1.34.1-gke.1"})),
            ),
            (
                "not read yet",
                Some(&new),
                json!({}),
                Some(json!({HOSTED_PROVIDER: "EKS"})),
            ),
            (
                "gone",
                None,
                all,
                Some(json!({HOSTED_PROVIDER: null, HOSTED_VERSION: null, HOSTED_PHASE: null})),
            ),
        ];
        for (name, hosted, annotations, want) in table {
            let cluster = json!({"metadata": {"annotations": annotations}});
            let found = annotation_patch(cluster.to_string().as_bytes(), desired(hosted));
            let want = want.map(|want| json!({"metadata": {"annotations": want}}));
            assert_eq!(found, want, "{name}");
        }
    }
}
