//! Operations: written, sent, looked for, followed.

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

/// The pause after the first failure; it doubles with each.
const FIRST_RETRY: Duration = Duration::from_mins(1);
/// The longest pause.
const LAST_RETRY: Duration = Duration::from_hours(1);
/// How soon an operation is asked after that should have been over long ago.
const OVERDUE: Duration = Duration::from_mins(5);
/// For how long an operation may be refused as busy while the cloud tells of nothing that runs. Some have the same code for what
/// they will never do.
const REFUSALS: SignedDuration = SignedDuration::from_mins(10);
/// How it ended well.
pub(super) const SUCCEEDED: &str = "Succeeded";
pub(super) const FAILED: &str = "Failed";
const REFUSED: &str = "Refused";

impl Pass<'_> {
    /// Writes an operation, sends it, and writes what came of it; unless the same one failed and its pause is not over.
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

    /// Looks after the operation that was written last. False: it keeps the pass from going on.
    pub(super) async fn follow(&mut self, cloud: &dyn Cloud) -> Result<bool, WriteError> {
        let Some(standing) = self.state.status.operation.clone() else {
            return Ok(true);
        };
        if !standing.outcome.is_empty() {
            return Ok(true);
        }
        let Some(operation) = self.state.operation() else {
            // Nobody can read it, so nobody sends it again; what it did is in the cloud.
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

    /// Something runs, and is looked at again after a pause. After so many hours somebody is told, once, and the pause grows:
    /// it is the cloud's to end it.
    pub(super) fn running(&mut self, what: &str, since: Timestamp, hours: i64, pause: Duration) {
        if self.now.duration_since(since) < SignedDuration::from_hours(hours) {
            self.state.updating(true, what, self.now);
            self.turn.again = Some(pause);
            return;
        }
        let message = format!("{what}: runs since {since}, and {hours} h are more than enough");
        if self.state.overdue(&message, self.now) {
            self.tell("Overdue", true, message);
        }
        self.turn.again = Some(pause.max(OVERDUE));
    }

    /// Takes note of what the cloud shows while an operation runs, and makes nothing of it.
    async fn watch(&mut self, cloud: &dyn Cloud) {
        if self.state.unread_for(self.now) < WATCH {
            return;
        }
        // That it cannot be read now is no news: the operation is followed all the same.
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
            // What stands in the way may be the work of an earlier request, whose answer was lost.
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
            // Whether it was carried out is found out by the next pass.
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

    /// For how long the cloud has refused the operation as busy by now.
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

    /// What was asked for stays wanted; it is tried again after a while that grows.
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

    /// Nothing of ours runs.
    fn rest(&mut self) {
        self.state.updating(false, "nothing runs", self.now);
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
