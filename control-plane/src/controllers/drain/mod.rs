//! The drain controller: records on a Cluster, and in its events, whether it is cordoned, draining or drained. The propagation
//! controller does the moving.

pub mod progress;

use std::{sync::Arc, time::Duration};

use evenkeel_api::{kind::Kind, loopback::Client, object::encode, status::StatusError};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    binding::ResourceBinding,
    moves::{DRAINED, MAINTENANCE_ANNOTATION},
    names,
    well_known::{TAINT_DRAIN, TAINT_UNSCHEDULABLE},
};
use evenkeel_store::{Key, ListQuery, Resource, Scope, Store};
use serde_json::{Value, json};
use tokio::time::Instant;

use self::progress::Progress;
use super::{cluster::controller::Kinds, event::EventRecord};
use crate::{cache::fleet::Fleet, clock};

const DRAINING: &str = "Draining";
/// How often a draining cluster is looked at. One with many Works is looked at less often.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub struct Controller {
    pub store: Store,
    pub client: Client,
    pub fleet: Arc<Fleet>,
    pub kinds: Kinds,
    pub events: Arc<Kind>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Arc<str>;
    const NAME: &'static str = "drain";
    const CONCURRENCY: usize = 2;

    async fn start(self: &Arc<Self>, _: &Runtime) -> WorkQueue<Self::Key> {
        self.fleet.subscribe()
    }

    async fn reconcile(&self, name: Arc<str>) -> ReconcileResult {
        let Some(cluster) = self.fleet.get(&name).filter(|cluster| !cluster.terminating) else {
            return ReconcileResult::Done;
        };
        let (started, has_taint) = (Instant::now(), |key: &str| {
            cluster.taints.iter().any(|taint| taint.key == key)
        });
        let state = match (has_taint(TAINT_DRAIN), has_taint(TAINT_UNSCHEDULABLE)) {
            (true, _) if self.is_drained(&name) => Some(DRAINED),
            (true, _) => Some(DRAINING),
            (false, is_cordoned) => is_cordoned.then_some("Cordoned"),
        };
        let interval = POLL_INTERVAL.max(started.elapsed() * 10);
        match self.record(&name, state).await {
            Ok(()) if state == Some(DRAINING) => ReconcileResult::RequeueAfter(interval),
            Ok(()) => ReconcileResult::Done,
            Err(failure) => {
                tracing::warn!(cluster = &*name, error = %failure.message, "failed to record the maintenance state of a cluster");
                ReconcileResult::Failed
            }
        }
    }
}

/// Returns the bindings that have a Work in a cluster, or `None` if the Works cannot be listed.
pub fn bindings_in(store: &Store, cluster: &str) -> Option<Vec<ResourceBinding>> {
    let resource = |plural: &str| Resource::new("work.karmada.io", plural);
    let works = Scope::namespace(resource("works"), &names::execution_namespace(cluster));
    let works = store.list(&works, &ListQuery::default(), &|_| true).ok()?;
    let bindings = works.objects.iter().filter_map(|work| {
        let metadata: Value = encode::metadata(&work.json)?;
        let (namespace, name) = progress::binding_of(&metadata)?;
        let plural = namespace.map_or("clusterresourcebindings", |_| "resourcebindings");
        serde_json::from_slice(
            &store
                .get(&Key::new(resource(plural), namespace, name))?
                .json,
        )
        .ok()
    });
    Some(bindings.collect())
}

impl Controller {
    fn is_drained(&self, cluster: &str) -> bool {
        bindings_in(&self.store, cluster).is_some_and(|bindings| {
            let progress = progress::of_cluster(cluster, bindings);
            progress
                .values()
                .all(|one| matches!(one, Progress::Stays(_)))
        })
    }

    /// Writes the state and records an event, if the state has changed.
    async fn record(&self, name: &str, state: Option<&str>) -> Result<(), StatusError> {
        let clusters = &self.kinds.clusters;
        let stored = self.store.get(&Key::new(clusters.resource(), None, name));
        let metadata = stored.and_then(|cluster| encode::metadata::<Value>(&cluster.json));
        let Some(metadata) = metadata
            .filter(|metadata| metadata["annotations"][MAINTENANCE_ANNOTATION].as_str() != state)
        else {
            return Ok(());
        };
        let patch = json!({"metadata": {"annotations": {MAINTENANCE_ANNOTATION: state}}});
        self.client
            .patch_merge(clusters, None, name, None, &patch, "evenkeel-drain")
            .await?;
        let (reason, message) = match state {
            Some(DRAINED) => (
                DRAINED,
                "All workloads that do not tolerate the drain have left the cluster.",
            ),
            Some(DRAINING) => (DRAINING, "The workloads of the cluster are being moved."),
            Some(cordoned) => (
                cordoned,
                "No further replicas are scheduled to the cluster.",
            ),
            None => ("Uncordoned", "The cluster takes workloads again."),
        };
        let event = EventRecord {
            api_version: &clusters.api_version(),
            kind: clusters.kind,
            name,
            uid: metadata["uid"].as_str().unwrap_or_default(),
            component: "drain",
            reason,
            message,
            warning: false,
            key: reason,
        };
        event.write(&self.client, &self.events, clock::now()).await
    }
}
