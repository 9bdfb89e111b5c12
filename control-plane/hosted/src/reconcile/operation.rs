//! The lifecycle of a cloud operation: store it, send it, look it up after a lost response, and poll it.

use std::time::Duration;

use evenkeel_shared::{
    backoff,
    hosted::{OperationStatus, Phase},
};
use jiff::{SignedDuration, Timestamp};

use super::{
    BUSY_INTERVAL, OPERATION_REFRESH_INTERVAL, ObjectPart, POLL_INTERVAL, Reconciler, WriteError,
};
use crate::{
    operation::Operation,
    provider::{Class, Cloud, CloudError, Observation, OperationLookup, Progress, Started},
    versions,
};

/// The backoff after the first failure. It doubles with each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_mins(1);
/// The maximum backoff.
const MAX_BACKOFF: Duration = Duration::from_hours(1);
/// The polling interval of an overdue operation.
const OVERDUE_POLL_INTERVAL: Duration = Duration::from_mins(5);
/// How long the cloud may reject an operation as busy, while it reports no running operation, before that counts as a failure.
/// Some clouds use the same error code for permanent errors.
const MAX_BUSY_REJECTION_TIME: SignedDuration = SignedDuration::from_mins(10);
/// The shortest and the longest backoff after throttling or a server error.
const PASSING_BACKOFF: (Duration, Duration) = (Duration::from_secs(5), Duration::from_mins(5));
/// How long throttling and server errors may last before they count as a failure.
const MAX_PASSING_TIME: SignedDuration = SignedDuration::from_mins(30);
/// The values of `status.operation.outcome`.
pub(super) const SUCCEEDED: &str = "Succeeded";
pub(super) const FAILED: &str = "Failed";
const REFUSED: &str = "Refused";

impl Reconciler<'_> {
    /// Stores an operation, sends it, and stores the response. Only requeues if the same operation is still in backoff.
    pub(super) async fn start_operation(
        &mut self,
        cloud: &dyn Cloud,
        operation: Operation,
        observation: Option<&Observation>,
    ) -> Result<(), WriteError> {
        if let Some(left) = self.state.remaining_backoff(&operation, self.now) {
            self.outcome.again = Some(left);
            return self.save(ObjectPart::Status).await;
        }
        let request = serde_json::to_value(&operation)
            .map_err(|error| WriteError::Failed(error.to_string()))?;
        let is_forced = self.context.fleet.overrides_findings(&operation);
        let (failures, refused_since) = self.state.rotate_operation(&request);
        if let Operation::CreateCluster { .. } = operation {
            self.state.record_create_request(self.token);
        }
        self.state.status.operation = Some(OperationStatus {
            token: self.token.to_owned(),
            request: Some(request),
            started: self.now.to_string(),
            failures,
            refused_since,
            ..OperationStatus::default()
        });
        if self.state.status.phase == Some(Phase::Active) {
            self.state.set_phase(Phase::Updating);
        }
        self.state.set_updating(true, &operation.title(), self.now);
        self.save(ObjectPart::Status).await?;
        let started = if is_forced {
            cloud.start_despite_findings(&operation, observation, self.token)
        } else {
            cloud.start(&operation, observation, self.token)
        };
        match started.await {
            Ok(Started::Running(id)) => {
                self.update_operation(|current| {
                    (current.id, current.refused_since) = (Some(id), None);
                });
                self.record_event("Pushed", false, operation.title());
                self.outcome.again = Some(POLL_INTERVAL);
            }
            Ok(Started::Done) => {
                self.record_event("Pushed", false, operation.title());
                self.record_success(&operation);
                self.outcome.again = Some(Duration::ZERO);
            }
            Err(error) => self.handle_start_error(&operation, &error),
        }
        self.save(ObjectPart::Status).await
    }

    /// Polls the stored operation if it is unfinished. Returns false if the reconcile must stop here.
    pub(super) async fn poll_operation(&mut self, cloud: &dyn Cloud) -> Result<bool, WriteError> {
        let Some(current) = self.state.status.operation.clone() else {
            return Ok(true);
        };
        if !current.outcome.is_empty() {
            return Ok(true);
        }
        let Some(operation) = self.state.operation() else {
            // The stored request cannot be decoded, so it is dropped. The merge picks up any effect that it had.
            self.update_operation(|current| current.outcome = REFUSED.into());
            return Ok(true);
        };
        let progress = match &current.id {
            Some(id) => cloud.poll(&operation, id).await,
            None => match cloud.find(&operation, &current.token).await {
                Ok(OperationLookup::Running(id)) => {
                    self.update_operation(|current| {
                        (current.id, current.refused_since) = (Some(id.clone()), None);
                        current.failure.clear();
                    });
                    cloud.poll(&operation, &id).await
                }
                Ok(OperationLookup::Done) => Ok(Progress::Succeeded),
                Ok(OperationLookup::Nothing) => {
                    if let Operation::CreateCluster { .. } = operation {
                        self.state.expire_create_request(self.now);
                    }
                    self.update_operation(|current| current.outcome = REFUSED.into());
                    if !current.failure.is_empty() && self.refusal_time() >= MAX_PASSING_TIME {
                        self.give_up(&operation, &current.failure, None);
                    }
                    return Ok(true);
                }
                Err(error) => Err(error),
            },
        };
        match progress {
            Ok(Progress::Running(after)) => {
                let delay = after.unwrap_or(POLL_INTERVAL);
                let since = current.started.parse().unwrap_or(self.now);
                self.report_running(&operation.title(), since, operation.patience(), delay);
                self.refresh_upstream(cloud).await;
                self.save(ObjectPart::Status).await?;
                Ok(false)
            }
            Ok(Progress::Succeeded) => {
                self.record_success(&operation);
                Ok(true)
            }
            Ok(Progress::Failed(message)) => {
                if let Operation::CreatePool { name, .. } = &operation {
                    self.state.status.failed_creations.push(name.clone());
                }
                self.record_failure(&operation, message, None);
                Ok(true)
            }
            Err(error) => {
                self.report_read_error(&error).await?;
                Ok(false)
            }
        }
    }

    /// Reports a running operation and requeues after `delay`. After `hours` it records one Overdue event and polls less often,
    /// but never gives up, because only the cloud can end the operation.
    pub(super) fn report_running(
        &mut self,
        what: &str,
        since: Timestamp,
        hours: i64,
        delay: Duration,
    ) {
        if self.now.duration_since(since) < SignedDuration::from_hours(hours) {
            self.state.set_updating(true, what, self.now);
            self.outcome.again = Some(delay);
            return;
        }
        let message = format!(
            "{what}: running since {since}, longer than the expected {hours} h; check the operation in the cloud"
        );
        if self.state.mark_overdue(&message, self.now) {
            self.record_event("Overdue", true, message);
        }
        self.outcome.again = Some(delay.max(OVERDUE_POLL_INTERVAL));
    }

    /// Refreshes the upstream state in the status while an operation runs, without merging.
    async fn refresh_upstream(&mut self, cloud: &dyn Cloud) {
        if self.state.time_since_refresh(self.now) < OPERATION_REFRESH_INTERVAL {
            return;
        }
        // A failed read is ignored, because the operation is polled regardless.
        if let Ok(Some(observation)) = cloud.observe().await
            && self.state.is_in_account(&observation.account)
            && !self.state.is_replaced(&observation)
        {
            self.state.record_observation(&observation);
            self.state.status.unfinished =
                versions::unfinished(self.state.provider, cloud, &observation);
            self.state.status.last_refresh_time = Some(self.now.to_string());
        }
    }

    fn handle_start_error(&mut self, operation: &Operation, error: &CloudError) {
        if let Operation::CreateCluster { .. } = operation {
            // The conflicting cluster may come from an earlier request whose response was lost.
            let may_be_ours = match error.class {
                Class::Unanswered => true,
                Class::Exists | Class::Busy | Class::Stale => {
                    self.state.status.created.as_deref() != Some(self.token)
                }
                _ => false,
            };
            if error.class != Class::Unanswered {
                let requested = &mut self.state.status.asked;
                requested.retain(|token| token != self.token);
            }
            if !may_be_ours {
                self.state.status.created = None;
                self.state.reset_provider_status(String::new());
            }
        }
        match error.class {
            Class::Throttled | Class::Unavailable | Class::Unanswered => {
                self.retry_later(operation, error);
            }
            Class::Busy | Class::Stale => {
                let rejected_for = self.refusal_time();
                if rejected_for >= MAX_BUSY_REJECTION_TIME {
                    return self.record_failure(operation, error.to_string(), error.retry_after);
                }
                self.update_operation(|current| current.outcome = REFUSED.into());
                let message = format!(
                    "{}: the cloud has not accepted it yet: {error}",
                    operation.title()
                );
                self.state.set_updating(true, &message, self.now);
                let delay = if error.class == Class::Stale && rejected_for.is_zero() {
                    Duration::ZERO
                } else {
                    BUSY_INTERVAL
                };
                self.outcome.again = Some(error.retry_after.unwrap_or(delay));
            }
            Class::Credentials => {
                self.update_operation(|current| current.outcome = REFUSED.into());
                self.report_rejected_credential(error);
                self.report_idle();
            }
            _ => {
                let message = match &error.class {
                    Class::Forbidden(permission) => {
                        format!("the credential lacks {permission}: {error}")
                    }
                    _ => error.to_string(),
                };
                self.record_failure(operation, message, error.retry_after);
            }
        }
    }

    /// Backs off after an error that usually passes: for as long as it has lasted, within [`PASSING_BACKOFF`], or as the cloud asks.
    fn retry_later(&mut self, operation: &Operation, error: &CloudError) {
        let lasted = self.refusal_time();
        if lasted >= MAX_PASSING_TIME && error.class != Class::Unanswered {
            return self.give_up(operation, &error.to_string(), error.retry_after);
        }
        let is_lost = error.class == Class::Unanswered;
        let backoff = if is_lost && lasted.is_zero() {
            Duration::ZERO
        } else {
            lasted
                .unsigned_abs()
                .clamp(PASSING_BACKOFF.0, PASSING_BACKOFF.1)
        };
        let delay = backoff.max(error.retry_after.unwrap_or_default());
        let until = self.now.checked_add(delay).unwrap_or(self.now);
        self.update_operation(|current| {
            (current.failure, current.retry_after) = (error.to_string(), Some(until.to_string()));
        });
        if is_lost {
            // The next reconcile looks up whether the request was executed.
            self.outcome.again = Some(Duration::ZERO);
        } else {
            self.update_operation(|current| current.outcome = REFUSED.into());
            self.report_idle();
            self.outcome.again = Some(delay);
        }
        if !delay.is_zero() {
            self.state.report_failures(|_| true, self.now);
        }
    }

    /// Records a failure after a passing error has lasted too long. The next attempt gets that time anew.
    fn give_up(&mut self, operation: &Operation, error: &str, after: Option<Duration>) {
        self.update_operation(|current| current.refused_since = None);
        let minutes = MAX_PASSING_TIME.as_mins();
        self.record_failure(operation, format!("{error} (for {minutes} minutes)"), after);
    }

    /// Returns how long the cloud has not been accepting the operation, and starts that clock on the first call.
    fn refusal_time(&mut self) -> SignedDuration {
        let now = self.now;
        let mut since = now;
        self.update_operation(|current| {
            let known = current.refused_since.get_or_insert_with(|| now.to_string());
            since = known.parse().unwrap_or(now);
        });
        now.duration_since(since)
    }

    /// Records a failure and schedules a retry with exponential backoff. The spec keeps the desired value.
    fn record_failure(&mut self, operation: &Operation, message: String, after: Option<Duration>) {
        let failures = self.state.status.operation.as_ref();
        let failures = failures.map_or(0, |current| current.failures);
        let earlier = u32::try_from(failures).unwrap_or(u32::MAX);
        let delay = backoff::exponential(INITIAL_BACKOFF, MAX_BACKOFF, earlier);
        let delay = delay.max(after.unwrap_or_default());
        let until = self.now.checked_add(delay).unwrap_or(self.now);
        self.record_event(
            "PushFailed",
            true,
            format!("{}: {message}", operation.title()),
        );
        self.update_operation(|current| {
            current.outcome = FAILED.into();
            current.failure = message;
            current.failures = failures.saturating_add(1);
            current.retry_after = Some(until.to_string());
        });
        self.report_idle();
        self.state.report_failures(|_| true, self.now);
        self.outcome.again = Some(delay);
    }

    /// Reports that no operation is running.
    fn report_idle(&mut self) {
        self.state
            .set_updating(false, "no operation is running", self.now);
        if self.state.status.phase == Some(Phase::Updating) {
            self.state.set_phase(Phase::Active);
        }
    }

    fn record_success(&mut self, operation: &Operation) {
        self.record_event("PushSucceeded", false, operation.title());
        let now = self.now.to_string();
        self.update_operation(|current| {
            current.outcome = SUCCEEDED.into();
            current.failure.clear();
            (current.refused_since, current.retry_after) = (None, None);
            current.finished = Some(now);
        });
    }

    fn update_operation(&mut self, edit: impl FnOnce(&mut OperationStatus)) {
        if let Some(current) = &mut self.state.status.operation {
            edit(current);
        }
    }
}
