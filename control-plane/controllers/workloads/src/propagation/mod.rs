//! The propagation controller. A reconcile reads a snapshot from [`inputs`], plans with `evenkeel_planner` while
//! [`reservations`] tracks the assigned capacity and quota, and gives the plan to the [`writer`].
//!
//! `watches` enqueues the templates that a change affects, and the `queue` knows which of them have only received reports. `cooldown`
//! and `pacing` limit the work under load. `explain` and [`simulation`] plan without a writer, so every replica serves them.
//! `scaling` does so for autoscalers. `restores` knows what users have edited since a restore, and `clock_step` keeps waits true.

mod clock_step;
mod controller;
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
    status::StatusError,
};
use evenkeel_planner::{
    input::{Snapshot, failover::GateState},
    memory::TrackedBinding,
    output::Plan,
    plan,
    relations::{self, index::Edge},
};
use jiff::Timestamp;
use serde_json::Value;

pub use self::{
    controller::Controller,
    inputs::{Inputs, PlanningSettings, traffic::templates_behind},
    standby::Standby,
};
pub(crate) use self::{
    inputs::traffic::template_entry,
    scaling::{ScaleTarget, reported_obstacle},
    traffic_inputs::Whereabouts,
};
use self::{
    inputs::{
        index::TemplateKey,
        snapshot::{Context, Subject, internal},
    },
    left_behind::LeftBehindTracker,
    metrics::Metrics,
    pacing::Pacing,
    queue::TemplateQueue,
    reservations::{Declined, Reservations},
};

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

fn decode<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<T, StatusError> {
    serde_json::from_slice(json).map_err(|error| StatusError::internal(error.to_string()))
}

/// Encodes an object. The client replaces its `apiVersion` and `kind` with those of the kind that it writes.
fn encode<T: serde::Serialize>(object: &T) -> Result<Value, StatusError> {
    serde_json::to_value(object).map_err(|error| StatusError::internal(error.to_string()))
}
