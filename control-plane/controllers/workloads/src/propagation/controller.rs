//! Reconciles one template at a time: reads it with the [`Scheduler`], and carries out its plan.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{kind::Kind, loopback::Client, status::StatusError};
use evenkeel_control_plane_common::clock::{self, Stopwatch};
use evenkeel_planner::{input::Snapshot, output::Plan, steady};
use evenkeel_runtime::{Rank, ReconcileResult, Runtime, WorkQueue};
use tokio::time::Instant;

use super::{
    Scheduler, clock_step,
    cooldown::Cooldowns,
    inputs::{index::TemplateKey, keys::BindingKeys, reports::generation_of},
    metrics::Stage,
    pacing::Admission,
    queue::Outcome,
    writer::Writer,
};

/// The number of templates that are reconciled concurrently.
const CONCURRENCY: usize = 32;
/// The delay before a template is reconciled again after a write conflict.
const CONFLICT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Propagates resource templates to member clusters.
pub struct Controller {
    pub(super) scheduler: Arc<Scheduler>,
    pub(super) writer: Writer,
    cooldowns: Cooldowns,
    pub(super) clock_steps: clock_step::ClockSteps,
    /// Keeps an earlier state of the results from being stored after a later one.
    pub(super) job_results_lock: tokio::sync::Mutex<()>,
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
