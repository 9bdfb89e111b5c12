//! The propagation controller. A reconcile reads a snapshot from [`inputs`], plans with `evenkeel_propagation` while
//! [`reservations`] tracks the assigned capacity and quota, and gives the plan to the [`writer`].
//!
//! `watches` enqueues the templates that a change affects, and `cooldown` and `pacing` limit the work under load. `explain` and
//! [`simulation`] plan without a writer, so every replica serves them.

mod cooldown;
pub mod eviction_gate;
pub mod eviction_metrics;
mod explain;
mod inputs;
mod left_behind;
pub mod metrics;
mod pacing;
mod reservations;
mod rollout_metrics;
mod rollout_watches;
pub mod simulation;
mod watches;
mod writer;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use evenkeel_api::{
    kind::{ChangeTracker, Kind},
    loopback::Client,
    status::StatusError,
};
use evenkeel_propagation::{
    failover::GateState,
    plan::{Plan, Snapshot, plan_with},
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use jiff::Timestamp;
use serde_json::Value;
use tokio::time::Instant;

pub(crate) use self::inputs::{Inputs, PlanningSettings};
use self::{
    cooldown::Cooldowns,
    inputs::{
        index::TemplateKey,
        snapshot::{Context, Subject},
    },
    left_behind::LeftBehindTracker,
    metrics::{Metrics, Stage},
    pacing::Pacing,
    reservations::{Declined, Reservations},
    writer::Writer,
};
use crate::{clock, clock::Stopwatch};

/// The number of templates that are reconciled concurrently.
const CONCURRENCY: usize = 32;
/// The delay before a template is reconciled again after a write conflict.
const CONFLICT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The inputs and the reservations, with the watches that keep them current. It writes nothing, and every replica has one.
pub(crate) struct Scheduler {
    inputs: Inputs,
    reservations: Reservations,
    queue: WorkQueue<TemplateKey>,
    pacing: Pacing,
    metrics: Metrics,
    left_behind: LeftBehindTracker,
    /// Whether the informers have delivered the objects that existed at the start.
    synced: AtomicBool,
    /// Notifies the watchers of explanations when an input of the scheduler changes.
    explanation_changes: Arc<ChangeTracker>,
}

impl Scheduler {
    pub(crate) fn new(inputs: Inputs, metrics: Metrics) -> Self {
        let queue = WorkQueue::default();
        Self {
            reservations: Reservations::new(inputs.clone(), queue.clone()),
            inputs,
            queue,
            pacing: Pacing::default(),
            metrics,
            left_behind: LeftBehindTracker::default(),
            synced: AtomicBool::default(),
            explanation_changes: Arc::default(),
        }
    }

    /// Returns whether the informers have synced. Nothing is reconciled before that.
    pub(crate) fn is_synced(&self) -> bool {
        self.synced.load(Ordering::Acquire)
    }

    /// Calls `read` with the snapshot of a template, and with the `Lazy` policy that waits for an edit of it.
    pub(crate) fn inspect<T>(
        &self,
        kind: &Arc<Kind>,
        key: &TemplateKey,
        read: impl FnOnce(&Snapshot<'_>, Option<&str>) -> T,
    ) -> Result<T, StatusError> {
        let subject = self.inputs.subject(kind, key)?;
        let (snapshot, context) = self.inputs.snapshot(&subject)?;
        Ok(read(&snapshot, context.deferred.as_deref()))
    }

    /// Reads the snapshot for a reconcile, and records what the template waits for, so that a change of that enqueues it.
    fn read<'a>(&self, subject: &'a Subject<'_>) -> Result<(Snapshot<'a>, Context), StatusError> {
        let (key, (mut snapshot, context)) = (subject.key, self.inputs.snapshot(subject)?);
        let changed = self.inputs.rollouts.set(key, &context.former_dependents);
        if changed
            .iter()
            .any(|new| context.former_dependents.contains(new))
        {
            // A rollout may have ended between the snapshot and this record.
            self.queue.add(key.clone());
        }
        let waiting = self.reservations.update_waiting(
            key,
            snapshot.priority.value(),
            snapshot.binding.as_ref(),
        );
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        self.metrics.waiting.set(count(waiting));
        self.metrics.queue_depth.set(count(self.queue.len()));
        self.inputs
            .follow_dependencies(key, &mut snapshot, &self.queue)?;
        Ok((snapshot, context))
    }

    /// Plans a template, without its evictions if the rate limit holds them. Returns no plan if the template has to yield to one of
    /// higher priority. Also returns the time after which the held evictions may start.
    fn plan(
        &self,
        subject: &Subject<'_>,
        snapshot: &mut Snapshot<'_>,
        context: &Context,
        now: Timestamp,
    ) -> (Option<Plan>, Option<Duration>) {
        let (gate, priority) = (&self.inputs.eviction_gate, snapshot.priority.value());
        let plan = |snapshot: &mut Snapshot<'_>| {
            plan_with(
                snapshot,
                context.moves.clone(),
                now,
                |snapshot, template| {
                    self.reservations.place(subject, snapshot, template, || {
                        gate.try_acquire(subject.key, priority)
                    })
                },
            )
        };
        match plan(snapshot) {
            Ok(plan) => {
                if plan.started == 0 {
                    gate.withdraw(subject.key);
                }
                let warm_up_left = context.warm_up_left.filter(|_| plan.gated);
                (Some(plan), warm_up_left)
            }
            Err(Declined::Yielded) => (None, None),
            Err(Declined::RateLimited(wait)) => {
                snapshot.failover.gate = GateState::RateLimited;
                (plan(snapshot).ok(), Some(wait))
            }
        }
    }
}

/// Propagates resource templates to member clusters.
pub(crate) struct Controller {
    scheduler: Arc<Scheduler>,
    writer: Writer,
    cooldowns: Cooldowns,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = TemplateKey;
    const NAME: &'static str = "propagation";
    const CONCURRENCY: usize = CONCURRENCY;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        self.scheduler.start_informers(runtime).await
    }

    fn priority(&self, key: &TemplateKey) -> i32 {
        self.scheduler.inputs.queue_priority(key)
    }

    async fn reconcile(&self, key: TemplateKey) -> ReconcileResult {
        if let Some(remaining) = self.cooldowns.remaining(&key) {
            return ReconcileResult::RequeueAfter(remaining);
        }
        let scheduler = &self.scheduler;
        scheduler.metrics.reconciles.inc();
        self.writer
            .report_left_behind(&key, scheduler.left_behind.take(&key))
            .await;
        let Some(kind) = scheduler.inputs.kind_of(&key) else {
            scheduler.reservations.forget_waiting(&key);
            return ReconcileResult::Done;
        };
        let outcome = if key.resource == scheduler.inputs.kinds.namespaces.resource() {
            let started_at = Instant::now();
            let result = Box::pin(self.writer.reconcile_namespace(key.name())).await;
            self.cooldowns.start(&key, started_at.elapsed());
            result.map(|()| None)
        } else {
            self.reconcile_template(&kind, &key).await
        };
        scheduler.invalidate_explanation(&key);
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

impl Controller {
    pub(crate) fn new(scheduler: Arc<Scheduler>, client: Client, events: Arc<Kind>) -> Self {
        let Scheduler {
            inputs,
            queue,
            metrics,
            ..
        } = &*scheduler;
        Self {
            writer: Writer::new(
                client,
                events,
                inputs.clone(),
                queue.clone(),
                metrics.clone(),
            ),
            scheduler,
            cooldowns: Cooldowns::default(),
        }
    }

    /// Plans one template and carries out the plan. Returns the time after which to reconcile it again.
    async fn reconcile_template(
        &self,
        kind: &Arc<Kind>,
        key: &TemplateKey,
    ) -> Result<Option<Duration>, StatusError> {
        let Scheduler {
            inputs,
            reservations,
            pacing,
            metrics,
            ..
        } = &*self.scheduler;
        if inputs.is_wide(kind, key) {
            pacing.admit().await;
        }
        let (started_at, mut watch) = (Instant::now(), Stopwatch::start());
        let mut took = |stage| {
            metrics.observe_stage(stage, watch.read());
            watch = Stopwatch::start();
        };

        let subject = inputs.subject(kind, key)?;
        let (mut snapshot, context) = self.scheduler.read(&subject)?;
        took(Stage::Read);

        let now = clock::now();
        let (plan, held_for) = self.scheduler.plan(&subject, &mut snapshot, &context, now);
        let Some(mut plan) = plan else {
            return Ok(held_for);
        };
        self.cooldowns.start(key, started_at.elapsed());
        if snapshot.interpreter.exceeded_limit() {
            self.cooldowns.start_for_kind(key, started_at.elapsed());
        }
        let _decoded = pacing.hold(snapshot.works.len() + plan.steps.len());
        took(Stage::Decide);
        if let Some(outcome) = plan.outcome {
            metrics.record_decision(outcome);
        }

        let written = self
            .writer
            .write(&subject, &context.keys, &snapshot, &mut plan)
            .await?;
        took(Stage::Write);
        if written.result.is_err()
            && let Ok((_, binding)) = inputs.locate(&subject.kind, key)
        {
            // Release the capacity that was reserved for a binding that may not have been written.
            reservations.set(key, binding.as_ref());
        }
        self.writer
            .record_plan(key, &snapshot, &plan, written)
            .await?;
        let unpropagated = self
            .writer
            .report_unpropagated(&snapshot, context.deferred.as_deref(), now)
            .await;
        let planned = plan
            .requeue_after
            .map(|seconds| Duration::from_secs(seconds.max(1).unsigned_abs()));
        Ok([held_for, planned, unpropagated]
            .into_iter()
            .flatten()
            .min())
    }
}

/// Keeps the scheduler of a replica that does not lead current, so that it can serve explanations and simulations.
pub(crate) struct Standby(pub Arc<Scheduler>);

impl evenkeel_runtime::Controller for Standby {
    type Key = TemplateKey;
    const NAME: &'static str = "propagation_standby";
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        self.0.start_informers(runtime).await
    }

    async fn reconcile(&self, key: TemplateKey) -> ReconcileResult {
        // The leader records the events.
        self.0.left_behind.take(&key);
        self.0.invalidate_explanation(&key);
        self.0.reservations.follow_binding(&key);
        ReconcileResult::Done
    }
}

fn decode<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<T, StatusError> {
    serde_json::from_slice(json).map_err(|error| StatusError::internal(error.to_string()))
}

/// Encodes an object. The client replaces its `apiVersion` and `kind` with those of the kind that it writes.
fn encode<T: serde::Serialize>(object: &T) -> Result<Value, StatusError> {
    serde_json::to_value(object).map_err(|error| StatusError::internal(error.to_string()))
}
