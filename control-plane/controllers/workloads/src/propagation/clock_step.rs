//! Notices a step of the wall clock, and has the stored times of taints and of each template's waits shifted by it.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use evenkeel_api::status::StatusError;
use evenkeel_control_plane_common::clock::{self, Stopwatch};
use evenkeel_planner::{
    clock_step::shift_waits,
    input::Snapshot,
    output::{Action, Plan, PlannedAction},
};
use evenkeel_shared::well_known::CONTROL_PLANE_MANAGER;
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use serde_json::json;

use super::{Controller, TemplateKey};

/// The least difference between the two clocks that counts as a step.
const MIN_STEP: SignedDuration = SignedDuration::from_secs(30);
pub(super) const CHECK_PERIOD: Duration = Duration::from_secs(5);

/// A step that a template's times have yet to follow, with the objects that have followed it.
type Unshifted = (SignedDuration, HashSet<String>);

pub(super) struct ClockSteps {
    stopwatch: Stopwatch,
    /// The last readings of the monotonic clock and the wall clock.
    last: Mutex<(Duration, Timestamp)>,
    unshifted: Mutex<HashMap<TemplateKey, Unshifted>>,
}

impl ClockSteps {
    pub(super) fn new() -> Self {
        Self {
            stopwatch: Stopwatch::start(),
            last: Mutex::new((Duration::ZERO, clock::now())),
            unshifted: Mutex::default(),
        }
    }
}

fn object_of(action: &Action) -> String {
    match action {
        Action::UpdateWork { cluster, .. } => cluster.clone(),
        other => other.name().to_owned(),
    }
}

impl Controller {
    /// Compares the clocks. After a step, evictions wait as after a start, and all templates are enqueued.
    pub(super) async fn follow_clock(&self) {
        let steps = &self.clock_steps;
        let inputs = &self.scheduler.inputs;
        let (step, now) = {
            let mut last = steps.last.lock();
            let elapsed = steps.stopwatch.read();
            let now = clock::now();
            let (before, then) = std::mem::replace(&mut *last, (elapsed, now));
            let passed =
                SignedDuration::try_from(elapsed.saturating_sub(before)).unwrap_or_default();
            let step = SignedDuration::from_secs((now.duration_since(then) - passed).as_secs());
            if step.abs() < MIN_STEP {
                return;
            }
            inputs.eviction_gate.follow_clock(step);
            let bound = inputs.index.bound();
            let mut unshifted = steps.unshifted.lock();
            for key in &bound {
                unshifted.entry(key.clone()).or_default().0 += step;
            }
            self.scheduler.queue.add_background(bound);
            (step, now)
        };
        tracing::warn!(%step, "the wall clock has been stepped, so running waits are shifted with it");
        for name in inputs.fleet.names() {
            let mut taints = inputs
                .fleet
                .get(&name)
                .map_or_default(|cluster| cluster.taints.clone());
            let mut is_changed = false;
            for added in taints
                .iter_mut()
                .filter_map(|taint| taint.time_added.as_mut())
            {
                added.0 = added.0.checked_add(step).map_or(now, |time| time.min(now));
                is_changed = true;
            }
            let client = self.writer.client();
            let patch = json!({"spec": {"taints": taints}});
            if is_changed
                && let Err(failure) = client
                    .patch_merge(
                        &inputs.kinds.clusters,
                        None,
                        &name,
                        None,
                        &patch,
                        CONTROL_PLANE_MANAGER,
                    )
                    .await
            {
                tracing::warn!(cluster = %name, error = %failure.message, "failed to shift the times of taints");
            }
        }
    }

    /// Returns the next write that shifts a template's times, if they have yet to follow a step. Its event brings the next reconcile.
    pub(super) fn next_shift(&self, key: &TemplateKey, snapshot: &Snapshot<'_>) -> Option<Plan> {
        let mut unshifted = self.clock_steps.unshifted.lock();
        let (step, done) = unshifted.get(key)?;
        let next = shift_waits(snapshot, *step)
            .into_iter()
            .find(|action| !done.contains(&object_of(action)));
        if next.is_none() {
            unshifted.remove(key);
        }
        let action = next?;
        let reason = "the wall clock has been stepped";
        Some(Plan {
            steps: vec![PlannedAction { action, reason }],
            ..Plan::default()
        })
    }

    /// Awaits the `write` of a plan from [`Self::next_shift`], and remembers that its object has followed the step.
    pub(super) async fn record_shift(
        &self,
        key: &TemplateKey,
        plan: &Plan,
        write: impl Future<Output = Result<(), StatusError>>,
    ) -> Result<(), StatusError> {
        write.await?;
        if let Some((_, done)) = self.clock_steps.unshifted.lock().get_mut(key) {
            done.extend(plan.steps.iter().map(|step| object_of(&step.action)));
        }
        Ok(())
    }
}
