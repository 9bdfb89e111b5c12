//! The propagation controller. A reconcile reads a snapshot from [`inputs`], plans with `evenkeel_planner` while
//! [`reservations`] tracks the assigned capacity and quota, and gives the plan to the [`writer`].
//!
//! `watches` enqueues the templates that a change affects, and the `queue` knows which of them have only received reports. `cooldown`
//! and `pacing` limit the work under load. `explain` and [`simulation`] plan without a writer, so every replica serves them.
//! `scaling` does so for autoscalers. `restores` knows what users have edited since a restore, and `clock_step` keeps waits true.

mod clock_step;
mod cooldown;
pub mod eviction_gate;
pub mod eviction_metrics;
mod explain;
mod fleet_watches;
mod gate_inputs;
pub mod helm;
mod inputs;
mod left_behind;
pub mod metrics;
mod order;
mod pacing;
mod policy_watches;
mod queue;
mod recent_writes;
mod repairs;
mod reservations;
mod restores;
mod rollout_metrics;
mod rollout_watches;
mod scaling;
pub mod simulation;
mod standby;
mod traffic_inputs;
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
use evenkeel_control_plane_common::clock::{self, Stopwatch};
use evenkeel_planner::{
    input::{Snapshot, failover::GateState},
    memory::TrackedBinding,
    output::Plan,
    plan,
    relations::{self, index::Edge},
    steady,
};
use evenkeel_runtime::{Rank, ReconcileResult, Runtime, WorkQueue};
use jiff::Timestamp;
use serde_json::Value;
use tokio::time::Instant;

use self::{
    cooldown::Cooldowns,
    inputs::{
        index::TemplateKey,
        keys::BindingKeys,
        reports::generation_of,
        snapshot::{Context, Subject, internal},
    },
    left_behind::LeftBehindTracker,
    metrics::{Metrics, Stage},
    pacing::{Admission, Pacing},
    queue::{Outcome, TemplateQueue},
    reservations::{Declined, Reservations},
    writer::Writer,
};
pub(crate) use self::{
    inputs::traffic::template_entry,
    scaling::{ScaleTarget, reported_obstacle},
    traffic_inputs::Whereabouts,
};
pub use self::{
    inputs::{Inputs, PlanningSettings, traffic::templates_behind},
    standby::Standby,
};

/// The number of templates that are reconciled concurrently.
const CONCURRENCY: usize = 32;
/// The delay before a template is reconciled again after a write conflict.
const CONFLICT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The inputs and the reservations, with the watches that keep them current. It writes nothing, and every replica has one.
pub struct Scheduler {
    inputs: Inputs,
    reservations: Reservations,
    queue: TemplateQueue,
    pacing: Pacing,
    metrics: Metrics,
    left_behind: LeftBehindTracker,
    repairs: repairs::RepairTracker,
    restores: restores::RestoreWatch,
    recent_writes: recent_writes::WriteLog,
    releases: helm::Releases,
    /// Whether the informers have delivered the objects that existed at the start.
    synced: AtomicBool,
    /// Notifies the watchers of explanations when an input of the scheduler changes.
    explanation_changes: Arc<ChangeTracker>,
    observer: std::sync::OnceLock<traffic_inputs::Observer>,
}

impl Scheduler {
    pub fn new(inputs: Inputs, metrics: Metrics) -> Self {
        let queue = TemplateQueue::default();
        Self {
            reservations: Reservations::new(inputs.clone(), queue.clone()),
            restores: restores::RestoreWatch::new(inputs.store.revision()),
            inputs,
            queue,
            pacing: Pacing::default(),
            metrics,
            left_behind: LeftBehindTracker::default(),
            repairs: repairs::RepairTracker::default(),
            recent_writes: recent_writes::WriteLog::default(),
            releases: helm::Releases::default(),
            synced: AtomicBool::default(),
            explanation_changes: Arc::default(),
            observer: std::sync::OnceLock::new(),
        }
    }

    /// Returns whether the informers have synced. Nothing is reconciled before that.
    pub fn is_synced(&self) -> bool {
        self.synced.load(Ordering::Acquire)
    }

    /// Calls `read` with the snapshot of a template, and with the `Lazy` policy that waits for an edit of it.
    pub fn inspect<T>(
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
        let key = subject.key;
        // A Service that changes during this read then finds the workload.
        self.inputs
            .relations
            .pod_labels
            .set(key, subject.template());
        let (mut snapshot, mut context) = self.inputs.snapshot(subject)?;
        snapshot.recent_writes = Some(self.recent_writes.of(key));
        snapshot.restore = self.restore_inputs(key, &snapshot);
        self.follow_references(subject, &mut snapshot)?;
        relations::resolve_order(
            self.inputs.related(subject),
            &mut snapshot,
            &mut context.watched,
        );
        for (edge, watched) in [
            (Edge::Awaits, &context.watched.awaited),
            (Edge::Selects, &context.watched.selected),
            (Edge::HeldBy, &context.watched.holding),
        ] {
            let changed = self.inputs.relations.edges(edge).set(key, watched);
            // A template may have changed between the snapshot and its new edge.
            if !changed.is_disjoint(watched) {
                self.queue.add(key.clone());
            }
        }
        self.update_waiting(key, snapshot.priority.value(), snapshot.binding.as_ref());
        let read = usize::from(snapshot.template.is_some())
            + usize::from(snapshot.binding.is_some())
            + snapshot.works.len();
        self.metrics.decodes.inc_by(read as u64);
        Ok((snapshot, context))
    }

    /// Records what a template names, enqueues what it has begun or ceased to name, and then reads all that for its rollout.
    fn follow_references(
        &self,
        subject: &Subject<'_>,
        snapshot: &mut Snapshot<'_>,
    ) -> Result<(), StatusError> {
        let related = self.inputs.related(subject);
        self.queue
            .add_all(relations::index_references(related, snapshot));
        relations::resolve_revision(related, snapshot).map_err(internal)
    }

    fn update_waiting(&self, key: &TemplateKey, priority: i32, binding: Option<&TrackedBinding>) {
        let waiting = self.reservations.update_waiting(key, priority, binding);
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        self.metrics.waiting.set(count(waiting));
        self.metrics.queue_depth.set(count(self.queue.keys().len()));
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
        let gate = &self.inputs.eviction_gate;
        let priority = snapshot.priority.value();
        let try_plan = |snapshot: &mut Snapshot<'_>| {
            plan(snapshot, now, |snapshot, template| {
                self.reservations.place(subject, snapshot, template, || {
                    gate.try_acquire(subject.key, priority)
                })
            })
        };
        match try_plan(snapshot) {
            Ok(plan) => {
                if plan.started == 0 {
                    gate.withdraw(subject.key);
                }
                let warm_up_left = if plan.gated {
                    context.warm_up_left
                } else {
                    None
                };
                (Some(plan), warm_up_left)
            }
            Err(Declined::Yielded) => (None, None),
            Err(Declined::RateLimited(wait)) => {
                snapshot.failover.gate = GateState::RateLimited;
                (try_plan(snapshot).ok(), Some(wait))
            }
        }
    }
}

/// Propagates resource templates to member clusters.
pub struct Controller {
    scheduler: Arc<Scheduler>,
    writer: Writer,
    cooldowns: Cooldowns,
    clock_steps: clock_step::ClockSteps,
    /// Keeps an earlier state of the results from being stored after a later one.
    job_results_lock: tokio::sync::Mutex<()>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = TemplateKey;
    const NAME: &'static str = "propagation";
    const CONCURRENCY: usize = CONCURRENCY;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        let this = Arc::clone(self);
        runtime.spawn_task(async move {
            loop {
                tokio::time::sleep(clock_step::CHECK_PERIOD).await;
                this.follow_clock().await;
            }
        });
        self.scheduler.start_informers(runtime).await
    }

    fn rank(&self, key: &TemplateKey) -> Rank {
        Rank {
            priority: self.scheduler.inputs.queue_priority(key),
            tenant: key.namespace().unwrap_or_default().into(),
        }
    }

    async fn reconcile(&self, key: TemplateKey) -> ReconcileResult {
        if let Some(remaining) = self.cooldowns.remaining(&key) {
            return ReconcileResult::RequeueAfter(remaining);
        }
        let scheduler = &self.scheduler;
        scheduler.metrics.reconciles.inc();
        Box::pin(self.follow_clock()).await;
        self.writer
            .report_left_behind(&key, scheduler.left_behind.take(&key))
            .await;
        self.writer
            .report_repairs(&key, scheduler.repairs.take(&key))
            .await;
        let steady = scheduler.queue.start(&key);
        let mut left = Outcome::default();
        let outcome = match scheduler.inputs.kind_of(&key) {
            None => {
                scheduler.reservations.forget_waiting(&key);
                Ok(None)
            }
            Some(_) if key.resource == scheduler.inputs.kinds.namespaces.resource() => {
                let started_at = Instant::now();
                let result = Box::pin(self.writer.reconcile_namespace(key.name())).await;
                self.cooldowns.start(&key, started_at.elapsed());
                result
            }
            Some(kind) => Box::pin(self.reconcile_template(&kind, &key, steady, &mut left)).await,
        };
        if !matches!(outcome, Ok(None)) {
            left.steady = None;
        }
        scheduler.queue.finish(&key, left);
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
    pub fn new(scheduler: Arc<Scheduler>, client: Client, events: Arc<Kind>) -> Self {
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
            clock_steps: clock_step::ClockSteps::new(),
            job_results_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Plans one template and carries out the plan. `steady` is its generation if it has only received reports since it was steady.
    /// Returns the time after which to reconcile it again.
    async fn reconcile_template(
        &self,
        kind: &Arc<Kind>,
        key: &TemplateKey,
        steady: Option<i64>,
        outcome: &mut Outcome,
    ) -> Result<Option<Duration>, StatusError> {
        let Scheduler {
            inputs,
            reservations,
            pacing,
            metrics,
            ..
        } = &*self.scheduler;
        let mut admission = if inputs.is_wide(kind, key) {
            pacing.admit().await
        } else {
            Admission::default()
        };
        if let Some(generation) = steady
            && Box::pin(self.aggregate_reports(kind, key, generation, &mut admission, outcome))
                .await?
        {
            return Ok(None);
        }
        let read_at = inputs.store.revision();
        let ticket = inputs.relations.standings.ticket();
        let started_at = Instant::now();
        let mut watch = Stopwatch::start();
        let mut took = |stage| {
            metrics.observe_stage(stage, watch.read());
            watch = Stopwatch::start();
        };

        let subject = inputs.subject(kind, key)?;
        let (mut snapshot, context) = admission.run(|| self.scheduler.read(&subject))?;
        Box::pin(self.publish_standing(key, ticket, &snapshot)).await?;
        took(Stage::Read);
        if let Some(plan) = self.next_shift(key, &snapshot) {
            drop(admission);

            let mut taken = plan.clone();
            let write = self.carry_out(
                key,
                &subject.kind,
                &context.keys,
                &snapshot,
                &mut taken,
                outcome,
            );
            Box::pin(self.record_shift(key, &plan, write)).await?;
            return Ok(Some(CONFLICT_RETRY_DELAY));
        }

        let now = clock::now();
        let (plan, held_for) =
            admission.run(|| self.scheduler.plan(&subject, &mut snapshot, &context, now));
        let Some(mut plan) = plan else {
            return Ok(held_for);
        };
        self.cooldowns.start(key, started_at.elapsed());
        if snapshot.interpreter.exceeded_limit() {
            self.cooldowns.start_for_kind(key, started_at.elapsed());
        }
        let _decoded = pacing.hold(&mut admission, snapshot.works.len() + plan.steps.len());
        took(Stage::Decide);
        if let Some(outcome) = plan.outcome {
            metrics.record_decision(outcome);
        }

        outcome.read_at = read_at;
        if held_for.is_none()
            && let Some(binding) = steady::binding_after(&snapshot, &plan)
        {
            self.scheduler
                .update_waiting(key, snapshot.priority.value(), Some(binding));
            if snapshot.works.values().any(|work| work.status.is_some()) {
                reservations.observe(key, binding, &snapshot);
            }
            outcome.steady = snapshot.template.map(generation_of);
        }

        self.carry_out(
            key,
            &subject.kind,
            &context.keys,
            &snapshot,
            &mut plan,
            outcome,
        )
        .await?;
        took(Stage::Write);
        let unpropagated = self
            .writer
            .report_unpropagated(&snapshot, context.deferred.as_deref(), now)
            .await;
        let in_seconds = |seconds: i64| Duration::from_secs(seconds.max(1).unsigned_abs());
        let planned = plan.requeue_after.map(in_seconds);
        Ok([
            held_for,
            planned,
            unpropagated,
            context.watched.seconds.map(in_seconds),
        ]
        .into_iter()
        .flatten()
        .min())
    }

    /// Updates the status of a steady template. Returns `false`, and writes nothing, if the template needs the whole planner.
    async fn aggregate_reports(
        &self,
        kind: &Arc<Kind>,
        key: &TemplateKey,
        generation: i64,
        admission: &mut Admission<'_>,
        outcome: &mut Outcome,
    ) -> Result<bool, StatusError> {
        let scheduler = &self.scheduler;
        let started_at = Instant::now();
        let subject = scheduler.inputs.steady_subject(kind, key, generation);
        let planned = admission.run(|| {
            let subject = subject.as_ref()?;
            let (snapshot, keys) = scheduler.inputs.reports(key, subject)?;
            let plan = steady::plan_reports(&snapshot, clock::now())?;
            Some((&subject.kind, keys, snapshot, plan))
        });
        let Some((kind, keys, snapshot, mut plan)) = planned else {
            return Ok(false);
        };
        scheduler.metrics.aggregations.inc();
        if let Some(binding) = steady::binding_after(&snapshot, &plan) {
            scheduler.reservations.observe(key, binding, &snapshot);
        }
        self.cooldowns.start(key, started_at.elapsed());
        let _decoded = scheduler.pacing.hold(admission, snapshot.works.len());
        outcome.steady = Some(generation);
        self.carry_out(key, kind, &keys, &snapshot, &mut plan, outcome)
            .await?;
        Ok(true)
    }

    /// Makes the writes of a plan, and records its events.
    async fn carry_out(
        &self,
        key: &TemplateKey,
        kind: &Arc<Kind>,
        keys: &BindingKeys,
        snapshot: &Snapshot<'_>,
        plan: &mut Plan,
        outcome: &mut Outcome,
    ) -> Result<(), StatusError> {
        let is_steady = outcome.steady.is_some();
        outcome.awaited = steady::awaited_reports(snapshot, plan);
        let mut written = self
            .writer
            .write(key, kind, keys, snapshot, plan, is_steady)
            .await?;
        outcome.writes = std::mem::take(&mut written.revisions);
        if written.result.is_err()
            && let Ok((_, binding)) = self.scheduler.inputs.locate(kind, key)
        {
            // Release the capacity that was reserved for a binding that may not have been written.
            self.scheduler.reservations.set(key, binding.as_ref());
        }
        self.writer.record_plan(key, snapshot, plan, written).await
    }
}

fn decode<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<T, StatusError> {
    serde_json::from_slice(json).map_err(|error| StatusError::internal(error.to_string()))
}

/// Encodes an object. The client replaces its `apiVersion` and `kind` with those of the kind that it writes.
fn encode<T: serde::Serialize>(object: &T) -> Result<Value, StatusError> {
    serde_json::to_value(object).map_err(|error| StatusError::internal(error.to_string()))
}
