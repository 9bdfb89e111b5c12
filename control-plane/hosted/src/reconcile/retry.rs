//! Tracks failed operations for reporting and for retries with backoff.

use std::time::Duration;

use evenkeel_shared::hosted::{OperationStatus, Provider};
use jiff::Timestamp;
use serde_json::Value;

use super::{
    operation::{FAILED, SUCCEEDED},
    state::{State, left, read},
};
use crate::{
    merge,
    operation::Operation,
    provider::{Activity, Observation},
};

/// The maximum number of failed operations that a condition message lists.
const TOLD: usize = 3;
/// The maximum length of `status.failedOperations`.
const KEPT: usize = 20;

impl State {
    /// Iterates over the current operation and the earlier failed ones. Callers filter by outcome.
    fn failed(&self) -> impl Iterator<Item = (&OperationStatus, Operation)> {
        let last = self.status.operation.iter();
        let failed = last.chain(&self.status.failed_operations);
        failed.filter_map(|one| Some((one, read(one)?)))
    }

    /// Returns a message with the fields and the error of each failed operation that the predicate accepts.
    pub fn failure(&self, is_wanted: impl Fn(&Operation) -> bool) -> Option<String> {
        let told = self
            .failed()
            .filter(|(one, operation)| !one.failure.is_empty() && is_wanted(operation));
        let told = told.map(|(one, operation)| {
            let fields = operation.fields(self.provider);
            let about = if fields.is_empty() {
                operation.title()
            } else {
                fields.join(", ")
            };
            format!("{about}: {}", one.failure)
        });
        let mut told = told.collect::<Vec<_>>();
        let left = told.len().saturating_sub(TOLD);
        if left > 0 {
            told.truncate(TOLD);
            told.push(format!("and {left} more"));
        }
        (!told.is_empty()).then(|| told.join("; "))
    }

    /// Clears `status.operation` for `request`, moving a different failed operation to `status.failedOperations`. Returns the
    /// number of earlier failures of `request`, and since when the cloud has been rejecting it as busy.
    pub fn set_aside(&mut self, request: &Value) -> (i64, Option<String>) {
        let last = self.status.operation.take();
        let same = last
            .as_ref()
            .filter(|last| last.request.as_ref() == Some(request));
        let refused_since = same.and_then(|same| same.refused_since.clone());
        let last = last.filter(|last| last.failures > 0 && last.outcome != SUCCEEDED);
        let failed = &mut self.status.failed_operations;
        failed.extend(last);
        let known = failed
            .iter()
            .position(|one| one.request.as_ref() == Some(request));
        let failures = known.map_or(0, |place| failed.remove(place).failures);
        if failed.len() > KEPT {
            failed.remove(0);
        }
        (failures, refused_since)
    }

    /// Returns failed operations whose values the cloud reports as applied. The resource stays failed until they are resent.
    pub fn unfinished(&self, seen: &Observation) -> Vec<Operation> {
        let failed = self.failed().filter(|(one, _)| one.outcome == FAILED);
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
            let is_ill = match operation.pool() {
                None => matches!(seen.activity, Activity::Failed(_)),
                Some(pool) => seen.failed_pools.iter().any(|failed| failed == pool),
            };
            let is_change = matches!(
                operation,
                Operation::Upgrade { .. }
                    | Operation::UpdateCluster { .. }
                    | Operation::UpdatePool { .. }
            );
            is_ill && is_change && merge::is_shown(self.provider, operation, &seen.upstream)
        });
        unfinished.collect()
    }

    /// Returns the remaining backoff of an operation that failed recently.
    pub fn holds_back(&self, operation: &Operation, now: Timestamp) -> Option<Duration> {
        let mut failed = self.failed();
        let (known, _) = failed.find(|(_, known)| known == operation)?;
        left(known.retry_after.as_ref()?.parse().ok()?, now)
    }
}
