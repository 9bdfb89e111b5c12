//! The drain controller: records on a Cluster, and in its events, whether it is cordoned, draining or drained. The propagation
//! controller does the moving.

pub mod progress;

use std::{sync::Arc, time::Duration};

use evenkeel_api::{kind::Kind, loopback::Client, object::encode, status::StatusError};
use evenkeel_control_plane_common::{cache::fleet::Fleet, clock};
use evenkeel_control_plane_common::{event::EventRecord, kinds::Kinds};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    binding::ResourceBinding,
    moves::{DRAINED, MAINTENANCE_ANNOTATION},
    names,
    well_known::{TAINT_DRAIN, TAINT_UNSCHEDULABLE},
};
use evenkeel_store::{Key, ListQuery, Object, Resource, Scope, Store};
use serde_json::{Value, json};
use tokio::time::Instant;

use self::progress::{Drain, Progress};

const DRAINING: &str = "Draining";
/// How often a draining cluster is looked at. One with many Works is looked at less often.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How often a drained cluster is looked at. A workload there may lose its toleration.
const DRAINED_POLL_INTERVAL: Duration = Duration::from_secs(10);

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
        let started = Instant::now();
        let taint = |key: &str| cluster.taints.iter().find(|taint| taint.key == key);
        let (state, interval) = match taint(TAINT_DRAIN) {
            Some(drain) if self.is_drained((&name, drain.value.as_deref())) => {
                (Some(DRAINED), Some(DRAINED_POLL_INTERVAL))
            }
            Some(_) => (Some(DRAINING), Some(POLL_INTERVAL)),
            None => (taint(TAINT_UNSCHEDULABLE).map(|_| "Cordoned"), None),
        };
        let interval = interval.map(|least| least.max(started.elapsed() * 10));
        match self.record(&name, state).await {
            Ok(()) => interval.map_or(ReconcileResult::Done, ReconcileResult::RequeueAfter),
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

/// Returns the bindings of the workloads that are placed in a cluster, with or without a Work.
fn due_in(store: &Store, cluster: &str) -> Option<Vec<ResourceBinding>> {
    let (mut found, quoted) = (Vec::new(), format!("\"{cluster}\""));
    let names_it =
        |one: &Object| std::str::from_utf8(&one.json).is_ok_and(|json| json.contains(&quoted));
    for plural in ["resourcebindings", "clusterresourcebindings"] {
        let scope = Scope::all(Resource::new("work.karmada.io", plural));
        let listed = store.list(&scope, &ListQuery::default(), &names_it).ok()?;
        let bindings =
            (listed.objects.iter()).filter_map(|one| serde_json::from_slice(&one.json).ok());
        found.extend(bindings.filter(|one| progress::is_due_in(one, cluster)));
    }
    Some(found)
}

impl Controller {
    fn is_drained(&self, drain @ (cluster, _): Drain<'_>) -> bool {
        let stay = |bindings: Vec<ResourceBinding>| {
            let progress = progress::of_cluster(drain, bindings);
            (progress.values()).all(|one| matches!(one, Progress::Stays(_)))
        };
        let was_drained = (self.metadata(cluster))
            .is_some_and(|one| one["annotations"][MAINTENANCE_ANNOTATION] == DRAINED);
        // Reading all bindings is costly, and a drained cluster gains none that does not tolerate it.
        bindings_in(&self.store, cluster).is_some_and(stay)
            && (was_drained || due_in(&self.store, cluster).is_some_and(stay))
    }

    fn metadata(&self, cluster: &str) -> Option<Value> {
        let key = Key::new(self.kinds.clusters.resource(), None, cluster);
        encode::metadata(&self.store.get(&key)?.json)
    }

    /// Writes the state and records an event, if the state has changed.
    async fn record(&self, name: &str, state: Option<&str>) -> Result<(), StatusError> {
        let clusters = &self.kinds.clusters;
        let Some(metadata) = self
            .metadata(name)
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
