//! The cluster controller: gathers each cluster's state and reconciles it.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_control_plane_common::{
    cache::{
        fleet::{self, ClusterSummary, Fleet},
        readiness::Ready,
    },
    clock::{self, Stopwatch},
    kinds::Kinds,
};
use evenkeel_control_plane_identity::registration::ClusterIndex;
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    delivery::ORPHANED_ANNOTATION,
    moves::TAINT_OUT_OF_SERVICE,
    names,
    policy::{ClusterTaintPolicy, ClusterTaintPolicySpec},
    well_known,
};
use evenkeel_store::{CommitError, Event, EventKind, Key, ListQuery, Object, Scope, Store};
use jiff::Timestamp;
use parking_lot::{Mutex, RwLock};
use serde::Deserialize;
use serde_json::Value;

use super::{
    departure,
    plan::{Leftover, NamespaceState, State, WorkState, plan_cluster},
    taints,
    taints::{ConditionHistory, TaintChanges},
};

/// The number of clusters that are reconciled concurrently.
const CONCURRENCY: usize = 32;
/// The requeue delay for a terminating cluster, and after a write conflict.
const TERMINATING_REQUEUE: Duration = Duration::from_millis(500);

/// The time after the deletion of a Cluster, in which others that the same command deletes stop counting as its replacements.
const DEPARTURE_DELAY: Duration = Duration::from_secs(3);

/// Reconciles each Cluster's execution namespace, taints and finalizer.
pub struct Controller {
    pub store: Store,
    pub client: Client,
    pub fleet: Arc<Fleet>,
    pub kinds: Kinds,
    /// How long an agent may take to clean up its member after its Cluster is deleted.
    pub removal_timeout: Duration,
    pub events: Arc<Kind>,
    pub stopwatch: Stopwatch,
    /// The registration index, in which removed clusters are recorded.
    pub cluster_index: Arc<ClusterIndex>,
    /// The deletion timestamp of each terminating cluster.
    pub deletion_times: Mutex<HashMap<Arc<str>, Timestamp>>,
    /// The stopwatch's reading when each deletion was first seen. A step of the wall clock must not end its timeout.
    pub deletions_seen: Mutex<HashMap<Arc<str>, Duration>>,
    /// How long each condition of each cluster has had its status.
    pub condition_history: Mutex<ConditionHistory>,
    /// The ClusterTaintPolicies, by name.
    pub policies: RwLock<BTreeMap<String, ClusterTaintPolicySpec>>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Arc<str>;
    const NAME: &'static str = "cluster";
    const CONCURRENCY: usize = CONCURRENCY;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        let queue = self.fleet.subscribe();
        let (this, changes) = (Arc::clone(self), queue.clone());
        let policy_changed = move |event: &Event| {
            if event.kind == EventKind::Deleted {
                this.policies.write().remove(event.object.key.name());
            } else {
                this.cache_policy(&event.object);
            }
            for policy in event.previous.iter().chain([&event.object]) {
                changes.add_all(this.targets_of(policy));
            }
        };
        runtime
            .watch(self.kinds.taint_policies.resource(), policy_changed)
            .await;
        // The reconcile of a cluster recreates its namespace.
        let changes = queue.clone();
        let namespace_changed = move |event: &Event| {
            if event.kind == EventKind::Deleted {
                changes
                    .add_all(names::cluster_of_namespace(event.object.key.name()).map(Arc::from));
            }
        };
        let (fleet, all) = (Arc::clone(&self.fleet), queue.clone());
        let resync = move || all.add_all(fleet.names());
        runtime
            .watch_with_resync(self.kinds.namespaces.resource(), namespace_changed, resync)
            .await;
        queue
    }

    async fn reconcile(&self, name: Arc<str>) -> ReconcileResult {
        let key = Key::new(fleet::resource(), None, &name);
        let Some(object) = self.store.get(&key) else {
            self.condition_history.lock().forget(&name);
            self.deletions_seen.lock().remove(&name);
            return self.reconcile_missing(&name).await;
        };
        // The cache may lag, so summarize the stored object: writes are conditional on its revision.
        let Ok(summary) = self.fleet.summarize(&object.json) else {
            return ReconcileResult::Done;
        };
        if summary.terminating {
            let partial = serde_json::from_slice::<PartialObject>(&object.json).ok();
            let since = partial
                .and_then(|cluster| cluster.metadata.deletion_timestamp?.parse().ok())
                .unwrap_or_else(clock::now);
            self.deletion_times.lock().insert(Arc::clone(&name), since);
            self.deletions_seen
                .lock()
                .entry(Arc::clone(&name))
                .or_insert_with(|| self.stopwatch.read());
        } else {
            self.deletions_seen.lock().remove(&name);
            self.deletion_times.lock().remove(&name);
        }
        let (mut taint_changes, requeue_after) = self.requested_taints(&name, &summary);
        taint_changes.remove.retain(|unwanted| {
            summary.taints.iter().all(|taint| taint.key != unwanted.key)
                || !evenkeel_control_plane_common::maintenance::is_added(
                    &object.json,
                    &unwanted.key,
                )
        });
        let state = self.state(&name, &summary, taint_changes);
        for step in plan_cluster(&state, clock::now()) {
            tracing::debug!(cluster = %name, action = ?step.action, reason = step.reason, "cluster action planned");
            if let Err(failure) = self.apply_action(&object, &step.action).await {
                // An object that the plan relied on has changed or is gone, so plan again shortly.
                if matches!(failure.code.as_u16(), 404 | 409) {
                    return ReconcileResult::RequeueAfter(TERMINATING_REQUEUE);
                }
                tracing::warn!(cluster = %name, action = ?step.action, error = %failure.message, "failed to reconcile cluster");
                return ReconcileResult::Failed;
            }
        }
        if summary.terminating {
            ReconcileResult::RequeueAfter(TERMINATING_REQUEUE)
        } else {
            requeue_after.map_or(ReconcileResult::Done, ReconcileResult::RequeueAfter)
        }
    }
}

impl Controller {
    fn targets_of(&self, policy: &Object) -> Vec<Arc<str>> {
        let policy: ClusterTaintPolicy = serde_json::from_slice(&policy.json).unwrap_or_default();
        let (views, _) = self.fleet.views();
        let targets = views
            .iter()
            .filter(|view| taints::is_targeted(&policy.spec, view));
        targets.map(|view| view.name.as_str().into()).collect()
    }

    fn cache_policy(&self, object: &Object) {
        let name = object.key.name();
        match serde_json::from_slice::<ClusterTaintPolicy>(&object.json) {
            Ok(policy) => {
                self.policies.write().insert(name.to_owned(), policy.spec);
            }
            Err(error) => {
                tracing::warn!(policy = name, %error, "failed to decode ClusterTaintPolicy, ignoring it");
                self.policies.write().remove(name);
            }
        }
    }

    /// Returns the taint changes that policies request for a cluster, and the time until its next condition becomes stable.
    fn requested_taints(
        &self,
        name: &str,
        summary: &ClusterSummary,
    ) -> (TaintChanges, Option<Duration>) {
        let policies = self.policies.read();
        if policies.is_empty() || summary.lacks_credentials() {
            return (TaintChanges::default(), None);
        }
        let now = self.stopwatch.read();
        let (steady, next) = self
            .condition_history
            .lock()
            .observe(name, &summary.conditions, now);
        (
            taints::requested_changes(policies.values(), &summary.view, &steady),
            next,
        )
    }

    /// Handles a missing Cluster. If it was terminating, another client removed the finalizer, and its credentials
    /// are still revoked. Any other Cluster was lost in a restore from an older backup, so its agent may register again.
    async fn reconcile_missing(&self, name: &str) -> ReconcileResult {
        let Some(deleted_at) = self.deletion_times.lock().get(name).copied() else {
            return ReconcileResult::Done;
        };
        match self.record_removal(name, deleted_at).await {
            Ok(()) => ReconcileResult::Done,
            Err(error) => {
                tracing::warn!(cluster = name, %error, "failed to record cluster removal, retrying");
                ReconcileResult::Failed
            }
        }
    }

    /// Records the removal of a cluster, which revokes the certificates and tokens that were issued for it.
    pub(super) async fn record_removal(
        &self,
        name: &str,
        deleted_at: Timestamp,
    ) -> Result<(), CommitError> {
        let (removals, leader) = (self.cluster_index.removals(), self.client.leader());
        // Certificate times are whole seconds, and a certificate from earlier in this second must be revoked too.
        let done = clock::now() + Duration::from_secs(1);
        removals.record(leader, name, deleted_at, done).await?;
        self.deletion_times.lock().remove(name);
        Ok(())
    }

    fn state(&self, name: &str, summary: &ClusterSummary, taint_changes: TaintChanges) -> State {
        let namespace = names::execution_namespace(name);
        let mut state = State {
            may_evict: !summary.lacks_credentials(),
            ready: summary.readiness(),
            terminating: summary.terminating,
            is_stopped: summary.is_stopped(),
            is_overdue: false,
            is_revoked: false,
            has_finalizer: summary.has_finalizer,
            taints: summary.taints.clone(),
            taint_changes,
            namespace: self.namespace(&namespace),
            works: Vec::new(),
            bound: false,
            departures: None,
            leftovers: Vec::new(),
        };
        if let Some(since) = self.deletion_times.lock().get(name).copied() {
            let seen = self.deletions_seen.lock().get(name).copied();
            let age = seen.map_or_default(|seen| self.stopwatch.read().saturating_sub(seen));
            state.is_overdue = age > self.removal_timeout.max(DEPARTURE_DELAY * 2)
                && !self.awaits_purge(name, summary);
            let removal = self.cluster_index.removals().of(name);
            state.is_revoked = removal.is_some_and(|removal| removal.asked >= since);

            let is_final =
                state.ready != Ready::True || age > (self.removal_timeout / 2).max(DEPARTURE_DELAY);
            state.departures = (is_final || age >= DEPARTURE_DELAY)
                .then(|| departure::decide(&self.store, &self.fleet, (name, summary), is_final));
        }
        if summary.terminating {
            state.works = self.works(&namespace);
            // The planner has to see the deletion of a cluster in which a single writer may outlast its Work.
            let may_abandon =
                state.ready != Ready::True || summary.annotations.contains_key(ORPHANED_ANNOTATION);
            state.bound = self.any_binding(|spec| {
                let mut tasks = spec.graceful_eviction_tasks.iter();
                spec.clusters.iter().any(|target| target.name == name)
                    || (may_abandon && tasks.any(|task| is_purge_in(task, name)))
            });
            state.leftovers = self.leftovers(name);
        }
        state
    }

    fn namespace(&self, name: &str) -> NamespaceState {
        let key = Key::new(self.kinds.namespaces.resource(), None, name);
        let Some(object) = self.store.get(&key) else {
            return NamespaceState::Absent;
        };
        let labelled = object
            .attributes
            .labels
            .iter()
            .any(|(key, value)| &**key == well_known::SYSTEM_LABEL && &**value == "true");
        match serde_json::from_slice::<PartialObject>(&object.json) {
            Ok(partial) if partial.metadata.deletion_timestamp.is_some() => {
                NamespaceState::Terminating
            }
            _ if labelled => NamespaceState::Active,
            _ => NamespaceState::Unlabelled,
        }
    }

    pub(super) fn works(&self, namespace: &str) -> Vec<WorkState> {
        let scope = Scope::namespace(self.kinds.works.resource(), namespace);
        self.objects(&scope)
            .iter()
            .map(|object| {
                let has_finalizer = serde_json::from_slice::<PartialObject>(&object.json)
                    .is_ok_and(|work| {
                        work.metadata
                            .finalizers
                            .iter()
                            .any(|name| name == well_known::EXECUTION_FINALIZER)
                    });
                WorkState {
                    name: object.key.name().to_owned(),
                    has_finalizer,
                }
            })
            .collect()
    }

    /// Returns whether replacements wait for pods to end in a cluster, with `purgeMode: Directly`. Giving its Works up would start them.
    fn awaits_purge(&self, name: &str, summary: &ClusterSummary) -> bool {
        let is_direct = |task: &Value| is_purge_in(task, name);
        summary.readiness() == Ready::True
            && (summary.taints.iter()).all(|taint| taint.key != TAINT_OUT_OF_SERVICE)
            && self.any_binding(|spec| spec.graceful_eviction_tasks.iter().any(is_direct))
    }

    fn any_binding(&self, holds: impl Fn(&PartialBindingSpec) -> bool) -> bool {
        [&self.kinds.bindings, &self.kinds.cluster_bindings]
            .iter()
            .flat_map(|kind| self.objects(&Scope::all(kind.resource())))
            .any(|object| {
                serde_json::from_slice::<PartialBinding>(&object.json)
                    .is_ok_and(|binding| holds(&binding.spec))
            })
    }

    fn leftovers(&self, name: &str) -> Vec<Leftover> {
        let exists = |kind: &Kind, name: &str| {
            let key = Key::new(kind.resource(), Some(names::CLUSTER_NAMESPACE), name);
            self.store.get(&key).is_some()
        };
        let mut left = Vec::new();
        if exists(&self.kinds.leases, name) {
            left.push(Leftover::Lease);
        }
        for secret in [name.to_owned(), format!("{name}-impersonator")] {
            if exists(&self.kinds.secrets, &secret) {
                left.push(Leftover::Secret(secret));
            }
        }
        left
    }

    fn objects(&self, scope: &Scope) -> Vec<Arc<Object>> {
        // A list at the current revision cannot fail as expired.
        self.store
            .list(scope, &ListQuery::default(), &|_| true)
            .map_or_default(|listing| listing.objects)
    }
}

fn is_purge_in(task: &Value, cluster: &str) -> bool {
    task["fromCluster"] == cluster && task["purgeMode"] == "Directly"
}

#[derive(Deserialize)]
struct PartialObject {
    metadata: PartialMetadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartialMetadata {
    deletion_timestamp: Option<String>,
    #[serde(default)]
    finalizers: Vec<String>,
}

#[derive(Deserialize)]
struct PartialBinding {
    #[serde(default)]
    spec: PartialBindingSpec,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PartialBindingSpec {
    clusters: Vec<PartialTarget>,
    graceful_eviction_tasks: Vec<Value>,
}

#[derive(Deserialize)]
struct PartialTarget {
    name: String,
}
