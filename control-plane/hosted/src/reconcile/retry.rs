//! Tracks failed operations for reporting and for retries with backoff.

use std::time::Duration;

use evenkeel_shared::hosted::{OperationStatus, Provider};
use jiff::Timestamp;
use serde_json::Value;

use super::{
    operation::{FAILED, SUCCEEDED},
    state::{State, decode_operation, time_until},
};
use crate::{merge, operation::Operation, provider::Observation};

/// The maximum number of failed operations that a condition message lists.
const MAX_REPORTED_FAILURES: usize = 3;
/// The maximum length of `status.failedOperations`.
const MAX_FAILED_OPERATIONS: usize = 20;

impl State {
    /// Iterates over the current operation and the earlier failed ones. Callers filter by outcome.
    fn recorded_operations(&self) -> impl Iterator<Item = (&OperationStatus, Operation)> {
        let last = self.status.operation.iter();
        let failed = last.chain(&self.status.failed_operations);
        failed.filter_map(|record| Some((record, decode_operation(record)?)))
    }

    /// Puts the errors of the operations that the predicate accepts into the Synced condition, and returns whether there are any.
    pub(crate) fn report_failures(
        &mut self,
        is_pending: impl Fn(&Operation) -> bool,
        now: Timestamp,
    ) -> bool {
        let Some(message) = self.failure_message(&is_pending) else {
            return false;
        };
        let has_failed = (self.recorded_operations())
            .any(|(record, operation)| record.failures > 0 && is_pending(&operation));
        self.set_synced(
            false,
            if has_failed { "PushFailed" } else { "Retrying" },
            &message,
            now,
        );
        true
    }

    /// Lets a failed operation be sent again at once.
    pub(crate) fn end_failure_backoff(&mut self, operation: &Operation) {
        for record in (self.status.operation.iter_mut()).chain(&mut self.status.failed_operations) {
            record.retry_after.take_if(|_| {
                record.outcome == FAILED && record.request == serde_json::to_value(operation).ok()
            });
        }
    }

    /// Stops the clock of an operation that the cloud has not accepted, while it is not sent.
    pub(crate) fn forget_refusals(&mut self, operation: &Operation) {
        for record in (self.status.operation.iter_mut()).chain(&mut self.status.failed_operations) {
            record
                .refused_since
                .take_if(|_| record.request == serde_json::to_value(operation).ok());
        }
    }

    /// Returns a message with the fields and the error of each failed operation that the predicate accepts.
    pub(super) fn failure_message(
        &self,
        is_pending: impl Fn(&Operation) -> bool,
    ) -> Option<String> {
        let messages = self
            .recorded_operations()
            .filter(|(record, operation)| !record.failure.is_empty() && is_pending(operation));
        let messages = messages.map(|(record, operation)| {
            let fields = operation.fields(self.provider);
            let about = if fields.is_empty() {
                operation.title()
            } else {
                fields.join(", ")
            };
            format!("{about}: {}", record.failure)
        });
        let mut messages = messages.collect::<Vec<_>>();
        let omitted = messages.len().saturating_sub(MAX_REPORTED_FAILURES);
        if omitted > 0 {
            messages.truncate(MAX_REPORTED_FAILURES);
            messages.push(format!("and {omitted} more"));
        }
        (!messages.is_empty()).then(|| messages.join("; "))
    }

    /// Clears `status.operation` for `request`, moving a different failed operation to `status.failedOperations`. Returns the
    /// number of earlier failures of `request`, and since when the cloud has not been accepting it.
    pub(crate) fn rotate_operation(&mut self, request: &Value) -> (i64, Option<String>) {
        let last = self.status.operation.take();
        let same = last
            .as_ref()
            .filter(|last| last.request.as_ref() == Some(request));
        let refused_since = same.and_then(|same| same.refused_since.clone());
        let last = last.filter(|last| {
            (last.failures > 0 || !last.failure.is_empty()) && last.outcome != SUCCEEDED
        });
        let failed = &mut self.status.failed_operations;
        failed.extend(last);
        let known = failed
            .iter()
            .position(|record| record.request.as_ref() == Some(request));
        let known = known.map_or_default(|index| failed.remove(index));
        if failed.len() > MAX_FAILED_OPERATIONS {
            failed.remove(0);
        }
        (known.failures, refused_since.or(known.refused_since))
    }

    /// Returns whether an operation is a change of a resource that stays failed until a change succeeds.
    pub(crate) fn awaits_resend(&self, operation: &Operation) -> bool {
        match operation {
            Operation::Upgrade { .. } | Operation::UpdateCluster { .. } => self.is_failed,
            Operation::UpdatePool { name, .. } => {
                self.provider == Provider::Aks && self.failed_pools.contains(name)
            }
            _ => false,
        }
    }

    /// Returns failed operations whose values the cloud reports as applied. The resource stays failed until they are resent.
    pub(crate) fn operations_to_resend(&self, observation: &Observation) -> Vec<Operation> {
        let failed = self
            .recorded_operations()
            .filter(|(record, _)| record.outcome == FAILED);
        let failed = failed.map(|(_, operation)| match operation {
            // A resource that AKS failed to create still exists, and an update without changes completes it.
            Operation::CreateCluster { .. } if self.provider == Provider::Aks => {
                Operation::UpdateCluster {
                    call: "cluster".into(),
                    changes: Vec::new(),
                }
            }
            Operation::CreatePool { name, .. } if self.provider == Provider::Aks => {
                Operation::UpdatePool {
                    name,
                    call: "pool".into(),
                    changes: Vec::new(),
                }
            }
            operation => operation,
        });
        let unfinished = failed.filter(|operation| {
            self.awaits_resend(operation)
                && merge::is_visible_upstream(self.provider, operation, &observation.upstream)
        });
        unfinished.collect()
    }

    /// Returns whether an attempt at an operation has failed.
    pub(super) fn has_failed(&self, operation: &Operation) -> bool {
        (self.recorded_operations())
            .any(|(record, known)| record.failures > 0 && known == *operation)
    }

    /// Returns the remaining backoff of an operation that failed recently.
    pub(super) fn remaining_backoff(
        &self,
        operation: &Operation,
        now: Timestamp,
    ) -> Option<Duration> {
        let mut failed = self.recorded_operations();
        let (known, _) = failed.find(|(_, known)| known == operation)?;
        time_until(known.retry_after.as_ref()?.parse().ok()?, now)
    }
}
