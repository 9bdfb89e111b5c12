//! The CronFederatedHPA controller.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{kind::Kind, status::StatusError};
use evenkeel_autoscaling::cron::{self, Change};
use evenkeel_control_plane_common::clock;
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::autoscaling::cron::CronFederatedHPA;
use evenkeel_store::Key;
use http::StatusCode;
use serde_json::json;

use super::scaler::{Scaler, after_error};

/// The longest wait for an execution, because the wall clock may jump meanwhile.
const MAX_WAIT: Duration = Duration::from_mins(1);

pub(super) struct Controller {
    pub scaler: Arc<Scaler>,
    pub crons: Arc<Kind>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Key;
    const NAME: &'static str = "cron_autoscaler";
    const CONCURRENCY: usize = 8;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Key> {
        let queue = WorkQueue::default();
        let changes = queue.clone();
        runtime
            .watch(super::crons(), move |event| {
                changes.add(event.object.key.clone());
            })
            .await;
        queue
    }

    async fn reconcile(&self, key: Key) -> ReconcileResult {
        match self.reconcile_cron(&key).await {
            Ok(Some(wait)) => ReconcileResult::RequeueAfter(wait.min(MAX_WAIT)),
            Ok(None) => ReconcileResult::Done,
            Err(error) => after_error(&error),
        }
    }
}

impl Controller {
    /// Executes the rules that are due, and returns the time until the next one is. A crash before the status is written repeats the
    /// execution, which sets the same numbers.
    async fn reconcile_cron(&self, key: &Key) -> Result<Option<Duration>, StatusError> {
        let (scaler, now) = (&self.scaler, clock::now());
        let Some(mut object) = scaler.read(key, |one: &CronFederatedHPA| &one.metadata)? else {
            return Ok(None);
        };
        let (mut failure, mut event) = (None, None);
        if let Some((rules, change)) = cron::due(&object, now) {
            let rules = rules.join(", ");
            let target = &object.spec.scale_target_ref;
            let what = format!("{} of {} {}", describe(change), target.kind, target.name);
            event = Some(match self.execute(&object, change).await {
                Ok(()) => (
                    "SuccessfulRescale",
                    format!("The rule {rules} has set {what}."),
                ),
                Err(error) if is_transient(&error) => return Err(error),
                Err(error) => {
                    let why = failure.insert(error.message);
                    (
                        "FailedRescale",
                        format!("The rule {rules} has failed to set {what}: {why}"),
                    )
                }
            });
        }
        let status = cron::next_status(&object, failure.as_deref(), now);
        let times =
            (status.execution_histories.iter()).filter_map(|one| one.next_execution_time.as_ref());
        let wait = times
            .map(|time| now.duration_until(time.0).unsigned_abs())
            .min();
        if object.status.as_ref() != Some(&status) {
            object.status = Some(status);
            (scaler
                .client
                .replace_status(&self.crons, key.namespace(), json!(object)))
            .await?;
        }
        if let Some((reason, message)) = event {
            let subject = (CronFederatedHPA::KIND, &object.metadata);
            scaler
                .record(subject, failure.is_some(), reason, &message)
                .await;
        }
        Ok(wait)
    }

    async fn execute(&self, object: &CronFederatedHPA, change: Change) -> Result<(), StatusError> {
        let (namespace, target) = (object.namespace(), &object.spec.scale_target_ref);
        if object.spec.targets_autoscaler() {
            let bounds = [change.min_replicas, change.max_replicas];
            return self
                .scaler
                .set_bounds((namespace, &target.name), bounds)
                .await;
        }
        let replicas = (change.replicas)
            .ok_or_else(|| StatusError::bad_request("it has no targetReplicas"))?;
        self.scaler.scale((namespace, target), None, replicas).await
    }
}

fn is_transient(error: &StatusError) -> bool {
    error.code.is_server_error()
        || [StatusCode::CONFLICT, StatusCode::TOO_MANY_REQUESTS].contains(&error.code)
}

fn describe(change: Change) -> String {
    let fields = [
        ("replicas", change.replicas),
        ("minReplicas", change.min_replicas),
        ("maxReplicas", change.max_replicas),
    ];
    let set = fields
        .into_iter()
        .filter_map(|(field, value)| Some(format!("{field}={}", value?)));
    set.collect::<Vec<_>>().join(" and ")
}
