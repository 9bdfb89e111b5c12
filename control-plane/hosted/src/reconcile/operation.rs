//! The lifecycle of a cloud operation: store it, send it, look it up after a lost response, and poll it.

use std::time::Duration;

use evenkeel_shared::{
    backoff,
    hosted::{OperationStatus, Phase},
};
use jiff::{SignedDuration, Timestamp};

use super::{BUSY, POLL, Part, Pass, WATCH, WriteError};
use crate::{
    operation::Operation,
    provider::{Class, Cloud, CloudError, Found, Observation, Progress, Started},
};

/// The backoff after the first failure. It doubles with each further failure.
const FIRST_RETRY: Duration = Duration::from_mins(1);
/// The maximum backoff.
const LAST_RETRY: Duration = Duration::from_hours(1);
/// The polling interval of an overdue operation.
const OVERDUE: Duration = Duration::from_mins(5);
/// How long the cloud may reject an operation as busy, while it reports no running operation, before that counts as a failure.
/// Some clouds use the same error code for permanent errors.
const REFUSALS: SignedDuration = SignedDuration::from_mins(10);
/// The values of `status.operation.outcome`.
pub(super) const SUCCEEDED: &str = "Succeeded";
pub(super) const FAILED: &str = "Failed";
const REFUSED: &str = "Refused";

impl Pass<'_> {
    /// Stores an operation, sends it, and stores the response. Only requeues if the same operation is still in backoff.
    pub(super) async fn begin(
        &mut self,
        cloud: &dyn Cloud,
        operation: Operation,
        seen: Option<&Observation>,
    ) -> Result<(), WriteError> {
        if let Some(left) = self.state.holds_back(&operation, self.now) {
            self.turn.again = Some(left);
            return self.save(Part::Status).await;
        }
        let request = serde_json::to_value(&operation)
            .map_err(|error| WriteError::Failed(error.to_string()))?;
        let (failures, refused_since) = self.state.set_aside(&request);
        if let Operation::CreateCluster { .. } = operation {
            self.state.asks(self.token);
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
            self.state.phase(Phase::Updating);
        }
        self.state.updating(true, &operation.title(), self.now);
        self.save(Part::Status).await?;
        match cloud.start(&operation, seen, self.token).await {
            Ok(Started::Running(id)) => {
                self.edit(|standing| standing.id = Some(id));
                self.tell("Pushed", false, operation.title());
                self.turn.again = Some(POLL);
            }
            Ok(Started::Done) => {
                self.tell("Pushed", false, operation.title());
                self.succeeded(&operation);
                self.turn.again = Some(Duration::ZERO);
            }
            Err(error) => self.not_started(&operation, &error),
        }
        self.save(Part::Status).await
    }

    /// Polls the stored operation if it is unfinished. Returns false if the reconcile must stop here.
    pub(super) async fn follow(&mut self, cloud: &dyn Cloud) -> Result<bool, WriteError> {
        let Some(standing) = self.state.status.operation.clone() else {
            return Ok(true);
        };
        if !standing.outcome.is_empty() {
            return Ok(true);
        }
        let Some(operation) = self.state.operation() else {
            // The stored request cannot be decoded, so it is dropped. The merge picks up any effect that it had.
            self.edit(|standing| standing.outcome = REFUSED.into());
            return Ok(true);
        };
        let progress = match &standing.id {
            Some(id) => cloud.poll(&operation, id).await,
            None => match cloud.find(&operation, &standing.token).await {
                Ok(Found::Running(id)) => {
                    self.edit(|standing| standing.id = Some(id.clone()));
                    cloud.poll(&operation, &id).await
                }
                Ok(Found::Done) => Ok(Progress::Succeeded),
                Ok(Found::Nothing) => {
                    if let Operation::CreateCluster { .. } = operation {
                        self.state.was_not_made(self.now);
                    }
                    self.edit(|standing| standing.outcome = REFUSED.into());
                    return Ok(true);
                }
                Err(error) => Err(error),
            },
        };
        match progress {
            Ok(Progress::Running(after)) => {
                let pause = after.unwrap_or(POLL);
                let since = standing.started.parse().unwrap_or(self.now);
                self.running(&operation.title(), since, operation.patience(), pause);
                self.watch(cloud).await;
                self.save(Part::Status).await?;
                Ok(false)
            }
            Ok(Progress::Succeeded) => {
                self.succeeded(&operation);
                Ok(true)
            }
            Ok(Progress::Failed(words)) => {
                self.failed(&operation, words, None);
                Ok(true)
            }
            Err(error) => {
                self.refused(&error).await?;
                Ok(false)
            }
        }
    }

    /// Reports a running operation and requeues after `delay`. After `hours` it records one Overdue event and polls less often,
    /// but never gives up, because only the cloud can end the operation.
    pub(super) fn running(&mut self, what: &str, since: Timestamp, hours: i64, pause: Duration) {
        if self.now.duration_since(since) < SignedDuration::from_hours(hours) {
            self.state.updating(true, what, self.now);
            self.turn.again = Some(pause);
            return;
        }
        let message = format!(
            "{what}: running since {since}, longer than the expected {hours} h; check the operation in the cloud"
        );
        if self.state.overdue(&message, self.now) {
            self.tell("Overdue", true, message);
        }
        self.turn.again = Some(pause.max(OVERDUE));
    }

    /// Refreshes the upstream state in the status while an operation runs, without merging.
    async fn watch(&mut self, cloud: &dyn Cloud) {
        if self.state.unread_for(self.now) < WATCH {
            return;
        }
        // A failed read is ignored, because the operation is polled regardless.
        if let Ok(Some(seen)) = cloud.observe().await
            && self.state.is_in(&seen.account)
            && !self.state.is_replaced(&seen)
        {
            self.state.observed(&seen);
            self.state.status.last_refresh_time = Some(self.now.to_string());
        }
    }

    fn not_started(&mut self, operation: &Operation, error: &CloudError) {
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
                let asked = &mut self.state.status.asked;
                asked.retain(|token| token != self.token);
            }
            if !may_be_ours {
                self.state.status.created = None;
                self.state.begin_in(String::new());
            }
        }
        match error.class {
            // The next reconcile looks up whether the request was executed.
            Class::Unanswered => self.turn.again = Some(Duration::ZERO),
            Class::Busy | Class::Stale => {
                let refused = self.refused_for();
                if refused >= REFUSALS {
                    return self.failed(operation, error.to_string(), error.retry_after);
                }
                self.edit(|standing| standing.outcome = REFUSED.into());
                let pause = if error.class == Class::Stale && refused.is_zero() {
                    Duration::ZERO
                } else {
                    BUSY
                };
                self.turn.again = Some(error.retry_after.unwrap_or(pause));
            }
            Class::Credentials => {
                self.edit(|standing| standing.outcome = REFUSED.into());
                self.credentials_refused(error);
                self.rest();
            }
            _ => {
                let words = match &error.class {
                    Class::Forbidden(permission) => {
                        format!("the credential lacks {permission}: {error}")
                    }
                    _ => error.to_string(),
                };
                self.failed(operation, words, error.retry_after);
            }
        }
    }

    /// Returns how long the cloud has been rejecting the operation as busy, and starts that clock on the first call.
    fn refused_for(&mut self) -> SignedDuration {
        let now = self.now;
        let mut since = now;
        self.edit(|standing| {
            let known = standing
                .refused_since
                .get_or_insert_with(|| now.to_string());
            since = known.parse().unwrap_or(now);
        });
        now.duration_since(since)
    }

    /// Records a failure and schedules a retry with exponential backoff. The spec keeps the desired value.
    fn failed(&mut self, operation: &Operation, words: String, after: Option<Duration>) {
        let failures = self.state.status.operation.as_ref();
        let failures = failures.map_or(0, |standing| standing.failures);
        let earlier = u32::try_from(failures).unwrap_or(u32::MAX);
        let pause = backoff::exponential(FIRST_RETRY, LAST_RETRY, earlier);
        let pause = pause.max(after.unwrap_or_default());
        let until = self.now.checked_add(pause).unwrap_or(self.now);
        self.tell(
            "PushFailed",
            true,
            format!("{}: {words}", operation.title()),
        );
        self.edit(|standing| {
            standing.outcome = FAILED.into();
            standing.failure = words;
            standing.failures = failures.saturating_add(1);
            standing.retry_after = Some(until.to_string());
        });
        self.rest();
        if let Some(failure) = self.state.failure(|_| true) {
            self.state.synced(false, "PushFailed", &failure, self.now);
        }
        self.turn.again = Some(pause);
    }

    /// Reports that no operation is running.
    fn rest(&mut self) {
        self.state
            .updating(false, "no operation is running", self.now);
        if self.state.status.phase == Some(Phase::Updating) {
            self.state.phase(Phase::Active);
        }
    }

    fn succeeded(&mut self, operation: &Operation) {
        self.tell("PushSucceeded", false, operation.title());
        let now = self.now.to_string();
        self.edit(|standing| {
            standing.outcome = SUCCEEDED.into();
            standing.finished = Some(now);
        });
    }

    fn edit(&mut self, edit: impl FnOnce(&mut OperationStatus)) {
        if let Some(standing) = &mut self.state.status.operation {
            edit(standing);
        }
    }
}
