//! Carries out a plan: its writes, and the events that tell of them. Only the leader has a [`Writer`].

mod apply;
mod events;
mod journal;
mod namespace;
mod notices;
mod rollouts;
mod stencil;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use evenkeel_api::{kind::Kind, loopback::Client, status::StatusError};
use evenkeel_planner::{
    input::Snapshot,
    output::{Action, Plan, PlannedAction},
};
use evenkeel_render::overrides;
use evenkeel_store::Revision;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::{
    decode, encode,
    inputs::{Inputs, index::TemplateKey, keys::BindingKeys},
    metrics::Metrics,
    queue::{FollowUp, TemplateQueue},
};

pub(super) struct Writer {
    pub(super) client: Client,
    events: Arc<Kind>,
    inputs: Inputs,
    queue: TemplateQueue,
    metrics: Metrics,
    bulk_writes: Semaphore,
    /// The ClusterOverridePolicies whose failure on a Namespace was reported, by name, in the version that was reported.
    reported_override_failures: Mutex<HashMap<String, Weak<overrides::Policy>>>,
}

/// What became of the writes of a plan.
pub(super) struct Written {
    pub result: Result<(), StatusError>,
    /// Why writes were rejected for good: by cluster, and under the empty name for all that are not of a Work.
    rejected: BTreeMap<String, String>,
    has_rollout: bool,
    /// The revisions of the writes whose events need no reconcile at once.
    pub revisions: HashMap<Revision, FollowUp>,
}

impl Writer {
    pub(super) fn new(
        client: Client,
        events: Arc<Kind>,
        inputs: Inputs,
        queue: TemplateQueue,
        metrics: Metrics,
    ) -> Self {
        Self {
            client,
            events,
            inputs,
            queue,
            metrics,
            bulk_writes: Semaphore::new(apply::MAX_BULK_WRITES),
            reported_override_failures: Mutex::default(),
        }
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// Makes the writes of a plan, which it takes out of it. `is_steady` says that no plan has to follow it.
    pub(super) async fn write(
        &self,
        key: &TemplateKey,
        kind: &Arc<Kind>,
        keys: &BindingKeys,
        snapshot: &Snapshot<'_>,
        plan: &mut Plan,
        is_steady: bool,
    ) -> Result<Written, StatusError> {
        Box::pin(self.note_decisions(key, snapshot)).await;
        let steps = std::mem::take(&mut plan.steps);
        let template_bytes = self
            .inputs
            .store
            .get(key)
            .map_or(0, |object| object.json.len());
        if plan.expired
            && let Some(template) = snapshot.template
        {
            self.delete_template(kind, template).await?;
        }
        // This warning stands in for a gate, so a crash after the rollout's write must not lose it.
        let unstaged = plan
            .rollout_events
            .extract_if(.., |event| event.event.reason == "RolloutUnstaged")
            .collect::<Vec<_>>();
        if !unstaged.is_empty() {
            Box::pin(self.record_rollout_events(snapshot, &unstaged)).await;
        }
        // Deliver the Namespace first, so that no agent has to wait for it.
        let without_namespace =
            Box::pin(self.ensure_namespace(key.namespace().unwrap_or_default(), &steps)).await?;
        let rejected = Mutex::new(BTreeMap::new());
        let has_rollout = AtomicBool::new(false);
        let revisions = Mutex::new(HashMap::new());
        let mut stencil = None;
        let creates_binding = steps
            .iter()
            .any(|step| matches!(step.action, Action::CreateBinding(_)));
        let result = self
            .apply_all(steps, template_bytes, |step: PlannedAction| {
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
                let follow_up = match step.action {
                    Action::CreateBinding(_) => Some(FollowUp::Delivery),
                    _ => (is_steady || creates_binding).then_some(FollowUp::Nothing),
                };
                let rejected = &rejected;
                let has_rollout = &has_rollout;
                let revisions = &revisions;
                let written = self.apply_action(kind, keys, snapshot, step.action, &mut stencil);
                let obstacle = without_namespace.get(&cluster);
                async move {
                    let written = match obstacle {
                        Some(why) => Err(StatusError::bad_request(why.as_str())),
                        None => written.await,
                    };
                    has_rollout.fetch_or(is_rollout && written.is_ok(), Ordering::Relaxed);
                    let written =
                        written.map(|revision| revisions.lock().extend(revision.zip(follow_up)));
                    written.inspect_err(|failure| {
                        if notices::is_permanent(failure) {
                            rejected.lock().insert(
                                cluster,
                                format!("failed to {action}: {}", failure.message),
                            );
                        }
                    })
                }
            })
            .await;
        Ok(Written {
            result,
            rejected: rejected.into_inner(),
            has_rollout: has_rollout.into_inner(),
            revisions: revisions.into_inner(),
        })
    }

    /// Records the events of a plan, as far as its writes have succeeded. Returns the error of a write that has not.
    pub(crate) async fn record_plan(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
        plan: &Plan,
        written: Written,
    ) -> Result<(), StatusError> {
        self.report_rejections(key, snapshot, written.rejected)
            .await;
        // A problem is new only once, so its Event must not be lost when the status is written and another write fails.
        for event in &plan.problem_events {
            self.record_template_event(snapshot, event).await;
        }
        if written.has_rollout {
            self.record_rollout_events(snapshot, &plan.rollout_events)
                .await;
        }
        written.result?;
        if let Some(binding) = &snapshot.binding {
            self.record_events(
                key,
                binding,
                snapshot.template,
                &plan.evictions,
                plan.scheduling_event.as_ref(),
            )
            .await;
        }
        Ok(())
    }
}
