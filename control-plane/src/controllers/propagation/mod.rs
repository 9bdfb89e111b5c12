//! The propagation controller. `watches` enqueues the templates that a change affects. A reconcile reads a `snapshot`, plans
//! with `evenkeel_propagation` while `reservations` tracks the assigned capacity, writes the plan in `apply`, and records Events
//! in `events` and `notices`. `quota_ledger` tracks the usage of quotas,
//! `rollouts` reads and writes staged rollouts, `simulation` plans under assumptions,
//! `unschedulable` offers freed capacity by priority, and `cooldown` and `pacing` limit the work under load.

mod apply;
mod cooldown;
pub mod dependency_index;
mod dependents;
mod draining;
mod events;
pub mod eviction_gate;
pub mod eviction_metrics;
mod explain;
pub mod index;
mod keys;
mod matches;
pub mod metrics;
mod namespace;
mod notices;
mod pacing;
pub mod policy_cache;
mod quota_ledger;
mod references;
mod reservations;
mod rollout_index;
mod rollout_metrics;
mod rollouts;
pub mod simulation;
mod snapshot;
mod unschedulable;
mod watches;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use evenkeel_api::{
    kind::{ChangeTracker, Kind, Registry},
    loopback::Client,
    status::StatusError,
};
use evenkeel_placement::{
    decision::reason, reservations::ReservationTracker, topology_spread::defaults::Defaults,
};
use evenkeel_propagation::{
    failover::GateState,
    overrides,
    plan::{Action, Plan, Snapshot, scheduler},
    policies::Policy,
    skipped::SkippedNamespaces,
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    binding::ResourceBinding, condition, names, policy::StatusAggregation, well_known,
};
use evenkeel_store::{Key, Resource, Store};
use parking_lot::{Mutex, RwLock};
use serde_json::Value;
use tokio::{sync::Notify, time::Instant};

use self::{
    apply::apply_all,
    cooldown::Cooldowns,
    dependency_index::DependencyIndex,
    eviction_gate::EvictionGate,
    index::{Index, TemplateKey},
    metrics::{Metrics, Stage},
    notices::LeftBehind,
    pacing::Pacing,
    policy_cache::PolicyCache,
    quota_ledger::QuotaLedger,
    rollout_index::RolloutIndex,
    snapshot::ReconcileInputs,
    unschedulable::WaitList,
};
use super::cluster::controller::Kinds;
use crate::{
    cache::{fleet::Fleet, interpreters::Interpreters, restrictions::RestrictionCache},
    clock,
    clock::Stopwatch,
};

/// The number of templates that are reconciled concurrently.
const CONCURRENCY: usize = 32;
/// The delay before a template is reconciled again after a write conflict.
const CONFLICT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Propagates resource templates to member clusters.
pub struct Controller {
    store: Store,
    client: Client,
    registry: Arc<Registry>,
    fleet: Arc<Fleet>,
    kinds: Kinds,
    events: Arc<Kind>,
    eviction_gate: EvictionGate,
    defaults: Arc<Defaults>,
    metrics: Metrics,
    cooldowns: Cooldowns,
    pacing: Pacing,
    policies: PolicyCache<Policy>,
    overrides: PolicyCache<overrides::Policy>,
    restrictions: RestrictionCache,
    interpreters: Interpreters,
    /// The `statusAggregation` of policies that have none.
    status_aggregation: StatusAggregation,
    quota_ledger: Mutex<QuotaLedger>,
    index: Index,
    dependencies: DependencyIndex,
    /// For each former dependency, the workloads whose rollout it waits for.
    rollouts: DependencyIndex,
    rollout_index: RolloutIndex,
    skipped: SkippedNamespaces,
    /// Why the last writes for a template were rejected: by cluster, and under the empty name for its binding and status.
    rejected: Mutex<HashMap<TemplateKey, BTreeMap<String, String>>>,
    /// The objects that members kept, until an event has named them.
    left_behind: Mutex<HashMap<TemplateKey, Vec<LeftBehind>>>,
    queue: WorkQueue<TemplateKey>,
    /// The capacity that bindings have reserved and that the clusters' reports do not show yet.
    reservations: Mutex<ReservationTracker<TemplateKey>>,
    stopwatch: Stopwatch,
    /// The templates that wait for capacity, for override policies or for a PriorityClass.
    waiting: Mutex<WaitList<TemplateKey>>,
    /// Notified when a template yields capacity to one of higher priority.
    yielded: Notify,
    /// Whether a decision saw reserved capacity. Reservations can expire without a change of the fleet.
    reserved: AtomicBool,
    /// The watched template kinds, as they were last served. A kind that was removed is still needed to clean up its bindings.
    templates: RwLock<HashMap<Resource, Arc<Kind>>>,
    /// The ClusterOverridePolicies whose failure on a Namespace was reported, by name, in the version that was reported.
    reported_override_failures: Mutex<HashMap<String, Weak<overrides::Policy>>>,
    /// Whether the informers have delivered the objects that existed at the start.
    synced: AtomicBool,
    /// Notifies the watchers of explanations when an input of the scheduler changes.
    explanation_changes: Arc<ChangeTracker>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = TemplateKey;
    const NAME: &'static str = "propagation";
    const CONCURRENCY: usize = CONCURRENCY;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        self.start_informers(runtime).await
    }

    fn priority(&self, key: &TemplateKey) -> i32 {
        self.queue_priority(key, None)
    }

    async fn reconcile(&self, key: TemplateKey) -> ReconcileResult {
        if let Some(remaining) = self.cooldowns.remaining(&key) {
            return ReconcileResult::RequeueAfter(remaining);
        }
        self.metrics.reconciles.inc();
        self.report_left_behind(&key).await;
        let served = self.registry.table().find_resource(&key.resource).cloned();
        let Some(kind) = served.or_else(|| self.templates.read().get(&key.resource).cloned())
        else {
            self.waiting.lock().forget(&key);
            return ReconcileResult::Done;
        };
        let outcome = if key.resource == self.kinds.namespaces.resource() {
            let started_at = Instant::now();
            let result = Box::pin(self.reconcile_namespace(key.name())).await;
            self.cooldowns.start(&key, started_at.elapsed());
            result.map(|()| None)
        } else {
            self.reconcile_template(&kind, &key).await
        };
        self.invalidate_explanation(&key);
        match outcome {
            Ok(None) => ReconcileResult::Done,
            Ok(Some(after)) => ReconcileResult::RequeueAfter(after),
            // The index of Works can lag behind a create.
            Err(failure) if matches!(failure.reason, "Conflict" | "AlreadyExists") => {
                tracing::debug!(template = ?key, error = %failure.message, "write conflict, requeueing");
                ReconcileResult::RequeueAfter(CONFLICT_RETRY_DELAY)
            }
            Err(failure) => {
                tracing::warn!(template = ?key, error = %failure.message, "failed to propagate a template");
                ReconcileResult::Failed
            }
        }
    }
}

/// Keeps the caches of a replica that does not lead, so that it can serve explanations and simulations. It writes nothing.
pub struct Standby(pub Arc<Controller>);

impl evenkeel_runtime::Controller for Standby {
    type Key = TemplateKey;
    const NAME: &'static str = "propagation_standby";
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        self.0.start_informers(runtime).await
    }

    async fn reconcile(&self, key: TemplateKey) -> ReconcileResult {
        // The leader records the events.
        self.0.left_behind.lock().remove(&key);
        self.0.invalidate_explanation(&key);
        self.0.follow_binding(&key);
        ReconcileResult::Done
    }
}

impl Controller {
    pub fn new(
        store: Store,
        client: Client,
        registry: Arc<Registry>,
        fleet: Arc<Fleet>,
        kinds: Kinds,
        events: Arc<Kind>,
        eviction_gate: EvictionGate,
    ) -> Self {
        Self {
            store,
            client,
            registry,
            fleet,
            kinds,
            events,
            eviction_gate,
            defaults: Arc::default(),
            metrics: Metrics::default(),
            cooldowns: Cooldowns::default(),
            pacing: Pacing::default(),
            policies: PolicyCache::default(),
            overrides: PolicyCache::default(),
            restrictions: RestrictionCache::default(),
            interpreters: Interpreters::default(),
            status_aggregation: StatusAggregation::Sum,
            quota_ledger: Mutex::default(),
            index: Index::default(),
            dependencies: DependencyIndex::default(),
            rollouts: DependencyIndex::default(),
            rollout_index: RolloutIndex::default(),
            skipped: SkippedNamespaces::default(),
            rejected: Mutex::default(),
            left_behind: Mutex::default(),
            queue: WorkQueue::default(),
            reservations: Mutex::default(),
            stopwatch: Stopwatch::start(),
            waiting: Mutex::default(),
            yielded: Notify::new(),
            reserved: AtomicBool::default(),
            templates: RwLock::default(),
            reported_override_failures: Mutex::default(),
            synced: AtomicBool::default(),
            explanation_changes: Arc::default(),
        }
    }

    /// Sets the topology spread constraints for workloads that have none.
    #[must_use]
    pub fn with_defaults(mut self, defaults: Defaults) -> Self {
        self.defaults = Arc::new(defaults);
        self
    }

    /// Sets the namespaces that are not propagated.
    #[must_use]
    pub fn with_skipped_namespaces(mut self, skipped: SkippedNamespaces) -> Self {
        self.skipped = skipped;
        self
    }

    /// Sets the `statusAggregation` of policies that have none.
    #[must_use]
    pub fn with_status_aggregation(mut self, status_aggregation: StatusAggregation) -> Self {
        self.status_aggregation = status_aggregation;
        self
    }

    /// Returns whether the informers have synced. Nothing is reconciled before that.
    pub fn is_synced(&self) -> bool {
        self.synced.load(Ordering::Acquire)
    }

    /// Sets the metrics that the controller updates.
    #[must_use]
    pub fn with_metrics(mut self, metrics: Metrics) -> Self {
        self.metrics = metrics;
        self
    }

    /// Records whether a template waits for capacity or for an object that its policy names, and updates the gauges.
    fn update_waiting(&self, key: &TemplateKey, priority: i32, binding: Option<&ResourceBinding>) {
        let conditions = binding
            .and_then(|binding| binding.status.as_ref())
            .map(|status| status.conditions.as_slice())
            .unwrap_or_default();
        let waits = condition::find(conditions, well_known::SCHEDULED).is_some_and(|scheduled| {
            [
                reason::UNSCHEDULABLE,
                scheduler::AWAITING_OVERRIDES,
                scheduler::AWAITING_PRIORITY,
            ]
            .contains(&scheduled.reason.as_str())
        });
        let number = {
            let mut waiting = self.waiting.lock();
            waiting.set_waiting(key, priority, waits);
            waiting.len()
        };
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        self.metrics.waiting.set(count(number));
        self.metrics.queue_depth.set(count(self.queue.len()));
    }

    /// Plans one template and applies the plan. Returns the time after which to reconcile it again.
    async fn reconcile_template(
        &self,
        kind: &Arc<Kind>,
        key: &TemplateKey,
    ) -> Result<Option<Duration>, StatusError> {
        if self.is_wide(kind, key) {
            self.pacing.admit().await;
        }
        let template_bytes = self.store.get(key).map_or(0, |object| object.json.len());
        let started_at = Instant::now();
        let namespace = key.namespace().unwrap_or_default();
        let mut watch = Stopwatch::start();
        let mut took = |stage| {
            self.metrics.observe_stage(stage, watch.read());
            watch = Stopwatch::start();
        };
        let ReconcileInputs {
            kind,
            template,
            keys: place,
            deferred,
            rollouts,
            fleet,
            changes,
            rest,
        } = self.read_inputs(kind, key)?;
        let kind = &kind;
        if self
            .rollouts
            .set(key, &rollouts)
            .iter()
            .any(|new| rollouts.contains(new))
        {
            // A rollout may have ended between the snapshot and this registration.
            self.queue.add(key.clone());
        }
        let mut snapshot: Snapshot<'_> = rest;
        self.update_waiting(key, snapshot.priority.value(), snapshot.binding.as_ref());
        snapshot.ignored_dependencies = self.track_dependencies(key, template.as_ref(), &snapshot);
        snapshot.rollout.dependencies = self.read_rollout_dependencies(key, &snapshot)?;
        let (failover, warm_up_left) = self.eviction_gate.state();
        let now = clock::now();
        snapshot.template = template.as_ref();
        snapshot.fleet = &fleet;
        snapshot.failover = failover;
        took(Stage::Read);
        let Some(mut plan) = self.plan_and_reserve(key, &mut snapshot, changes, now) else {
            return Ok(None);
        };
        let mut requeue_delay = warm_up_left.filter(|_| plan.gated);
        if plan.started == 0 {
            self.eviction_gate.withdraw(key);
        } else if let Err(wait) = self.eviction_gate.try_acquire(key) {
            snapshot.failover.gate = GateState::RateLimited;
            requeue_delay = Some(wait);
            match self.plan_and_reserve(key, &mut snapshot, changes, now) {
                Some(gated) => plan = gated,
                None => return Ok(requeue_delay),
            }
        }
        self.cooldowns.start(key, started_at.elapsed());
        if snapshot.interpreter.exceeded_limit() {
            self.cooldowns.start_for_kind(key, started_at.elapsed());
        }
        let Plan {
            steps,
            evictions: moves,
            scheduling_event: news,
            problem_events: notices,
            rollout_events,
            expired,
            requeue_after: next,
            outcome,
            ..
        } = plan;
        let _decoded = self.pacing.hold(snapshot.works.len() + steps.len());
        took(Stage::Decide);
        if let Some(outcome) = outcome {
            self.metrics.record_decision(outcome);
        }
        let next = next.map(|seconds| Duration::from_secs(seconds.max(1).unsigned_abs()));
        requeue_delay = requeue_delay.into_iter().chain(next).min();
        if let Some(template) = snapshot.template.filter(|_| expired) {
            self.delete_template(kind, template).await?;
        }
        // Deliver the Namespace first, so that no agent has to wait for it.
        Box::pin(self.ensure_namespace(namespace, &steps)).await?;
        let (rejected, is_rollout_written) = (Mutex::new(BTreeMap::new()), AtomicBool::new(false));
        let written = apply_all(steps, template_bytes, |step| {
            let action = step.action.name();
            tracing::debug!(template = ?key, action, reason = step.reason, "applying action");
            self.metrics.writes(action);
            let cluster = match &step.action {
                Action::CreateWork { cluster, .. } | Action::UpdateWork { cluster, .. } => {
                    cluster.clone()
                }
                _ => String::new(),
            };
            let is_rollout = matches!(step.action, Action::WriteRollout { .. });
            let (rejected, is_rollout_written) = (&rejected, &is_rollout_written);
            let written = self.apply_action(kind, &place, &snapshot, step.action);
            async move {
                let written = written.await;
                is_rollout_written.fetch_or(is_rollout && written.is_ok(), Ordering::Relaxed);
                written.inspect_err(|failure| {
                    if notices::is_permanent(failure) {
                        rejected
                            .lock()
                            .insert(cluster, format!("failed to {action}: {}", failure.message));
                    }
                })
            }
        })
        .await;
        took(Stage::Write);
        self.report_rejections(key, &snapshot, rejected.into_inner())
            .await;
        if written.is_err() {
            // Release the capacity that was reserved for a binding that may not have been written.
            self.update_reservation(key, self.locate(kind, key)?.1.as_ref());
        }
        // A problem is new only once, so its Event must not be lost when the status is written and another write fails.
        for notice in &notices {
            self.record_template_event(&snapshot, notice).await;
        }
        if is_rollout_written.into_inner() {
            self.record_rollout_events(&snapshot, &rollout_events).await;
        }
        written?;
        if let Some(binding) = &snapshot.binding {
            self.record_events(key, binding, template.as_ref(), &moves, news.as_ref())
                .await;
        }
        let unpropagated = self
            .report_unpropagated(&snapshot, deferred.as_deref(), now)
            .await;
        Ok(requeue_delay.into_iter().chain(unpropagated).min())
    }

    fn work_key(&self, cluster: &str, name: &str) -> Key {
        let namespace = names::execution_namespace(cluster);
        Key::new(self.kinds.works.resource(), Some(&namespace), name)
    }
}

fn decode<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<T, StatusError> {
    serde_json::from_slice(json).map_err(|error| StatusError::internal(error.to_string()))
}

/// Encodes an object. The client replaces its `apiVersion` and `kind` with those of the kind that it writes.
fn encode<T: serde::Serialize>(object: &T) -> Result<Value, StatusError> {
    serde_json::to_value(object).map_err(|error| StatusError::internal(error.to_string()))
}
