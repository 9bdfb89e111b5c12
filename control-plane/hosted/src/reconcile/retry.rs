//! Operations that failed: remembered, told of, and tried again.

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

/// Operations that a condition tells of one by one.
const TOLD: usize = 3;
/// Operations that are remembered, beside the last one.
const KEPT: usize = 20;

impl State {
    /// Operations that failed: the last one, if it did, and those before it.
    fn failed(&self) -> impl Iterator<Item = (&OperationStatus, Operation)> {
        let last = self.status.operation.iter();
        let failed = last.chain(&self.status.failed_operations);
        failed.filter_map(|one| Some((one, read(one)?)))
    }

    /// Why operations failed, with the fields that they were about: those of them that are wanted.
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

    /// Makes room for an operation: another one that failed is kept for later. How often this one failed before, and since when
    /// the cloud refuses it as busy.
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

    /// Operations that failed in a cloud that shows what they asked for all the same: until it is asked again, it stays ill.
    pub fn unfinished(&self, seen: &Observation) -> Vec<Operation> {
        let failed = self.failed().filter(|(one, _)| one.outcome == FAILED);
        let failed = failed.map(|(_, operation)| match operation {
            // What AKS could not make is there all the same, and is made when it is asked for as it is.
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

    /// How long an operation has yet to wait because the same one failed lately.
    pub fn holds_back(&self, operation: &Operation, now: Timestamp) -> Option<Duration> {
        let mut failed = self.failed();
        let (known, _) = failed.find(|(_, known)| known == operation)?;
        left(known.retry_after.as_ref()?.parse().ok()?, now)
    }
}
