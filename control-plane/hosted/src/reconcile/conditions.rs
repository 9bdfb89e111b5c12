//! The phase and the conditions of a HostedCluster.

use evenkeel_shared::{condition, hosted::Phase};
use jiff::Timestamp;

use super::state::{State, decode_operation};
use crate::{
    intent,
    operation::Operation,
    plan::Plan,
    provider::{Activity, Observation},
};

/// The reason of the Synced condition until an edit has been merged.
pub(super) const PROGRESSING: &str = "Progressing";
/// The reason of the Updating condition when an operation takes too long.
const OVERDUE: &str = "Overdue";
/// The maximum number of conflicts that a condition message lists.
const MAX_REPORTED_CONFLICTS: usize = 5;

impl State {
    /// Sets the phase and conditions after a merge. `pending` has the operations to send now or later.
    pub(crate) fn update_sync_status(
        &mut self,
        plan: &Plan,
        pending: &[Operation],
        observation: &Observation,
        now: Timestamp,
    ) {
        for (path, why) in &plan.waiting {
            let drift = self.status.drift.iter_mut();
            for drift in drift.filter(|drift| drift.path == *path) {
                drift.reason.clone_from(why);
            }
        }
        // Failed operations that are not in the plan any more are not retried.
        let failed = std::mem::take(&mut self.status.failed_operations);
        let kept = failed.into_iter().filter(|one| {
            decode_operation(one).is_some_and(|operation| pending.contains(&operation))
        });
        self.status.failed_operations = kept.collect();
        match &observation.activity {
            Activity::Failed(_) => self.set_phase(Phase::Failed),
            _ => self.set_phase(Phase::Active),
        }
        let conflicts = self.status.conflicts.len();
        let (status, reason, message) = if conflicts == 0 {
            let message = "no field was changed on both sides".to_owned();
            ("False", "None", message)
        } else {
            let listed = self.status.conflicts.iter().take(MAX_REPORTED_CONFLICTS);
            let listed = listed.map(|conflict| format!("{}: {}", conflict.path, conflict.reason));
            let mut listed = listed.collect::<Vec<_>>();
            if conflicts > MAX_REPORTED_CONFLICTS {
                listed.push(format!("and {} more", conflicts - MAX_REPORTED_CONFLICTS));
            }
            let listed = listed.join("; ");
            (
                "True",
                "ChangedOnBothSides",
                format!("not synced until the conflict is resolved: {listed}"),
            )
        };
        self.set_condition("Conflicted", status, reason, &message, now);
        let held = self.report_held(now);
        if let Activity::Failed(error) = &observation.activity {
            let last = self.status.operation.as_ref().map(|last| &last.failure);
            let mut causes = vec![error.as_str()];
            for cause in observation.problems.iter().chain(last) {
                if causes.iter().all(|known| !known.contains(cause.as_str())) {
                    causes.push(cause);
                }
            }
            let message = causes.join("; ");
            self.set_synced(false, "FailedInCloud", &message, now);
        } else if !observation.problems.is_empty() {
            self.set_synced(false, "Unhealthy", &observation.problems.join("; "), now);
        } else if let Some(pool) = observation.failed_pools.first() {
            self.set_synced(false, "Unhealthy", &format!("pool {pool} has failed"), now);
        } else if let Some(held) = held.filter(|_| pending.is_empty()) {
            self.set_synced(false, "Held", &held, now);
        } else if let Some(drift) = self.status.drift.first() {
            let message = format!("{}: {}", drift.path, drift.reason);
            if !self.report_failures(|operation| pending.contains(operation), now) {
                self.set_synced(false, "Drift", &message, now);
            }
        } else if conflicts > 0 {
            self.set_synced(false, "Conflict", &message, now);
        } else {
            self.set_synced(true, "InStep", "the spec and the cloud are in sync", now);
        }
    }

    /// Sets the Held condition. Returns its message if a change is held.
    pub(crate) fn report_held(&mut self, now: Timestamp) -> Option<String> {
        let listed: Vec<_> = self
            .held()
            .take(MAX_REPORTED_CONFLICTS)
            .map(intent::describe)
            .collect();
        if listed.is_empty() {
            self.set_condition(
                "Held",
                "False",
                "None",
                "no change waits for a confirmation",
                now,
            );
            return None;
        }
        let message = listed.join("\n");
        self.set_condition("Held", "True", "NeedsConfirmation", &message, now);
        Some(message)
    }

    pub(super) fn set_phase(&mut self, phase: Phase) {
        self.status.phase = Some(phase);
    }

    pub(crate) fn set_synced(&mut self, is: bool, reason: &str, message: &str, now: Timestamp) {
        self.set_condition(
            "Synced",
            if is { "True" } else { "False" },
            reason,
            message,
            now,
        );
    }

    pub(super) fn is_synced(&self) -> bool {
        condition::find(&self.status.conditions, "Synced").is_some_and(|one| one.status == "True")
    }

    /// Returns whether the Synced condition has this message.
    pub(super) fn has_reported(&self, message: &str) -> bool {
        condition::find(&self.status.conditions, "Synced").is_some_and(|one| one.message == message)
    }

    /// Sets the Synced condition to False, unless it has a more specific cause already.
    pub(crate) fn doubt_synced(&mut self, reason: &str, message: &str, now: Timestamp) {
        let synced = condition::find(&self.status.conditions, "Synced");
        if synced.is_none_or(|one| one.status != "False" || one.reason == PROGRESSING) {
            self.set_synced(false, reason, message, now);
        }
    }

    pub(crate) fn set_updating(&mut self, is: bool, what: &str, now: Timestamp) {
        let (status, reason) = if is {
            ("True", "Running")
        } else {
            ("False", "Idle")
        };
        self.set_condition("Updating", status, reason, what, now);
    }

    /// Returns when the Updating condition became True, or `now` if it is not True.
    pub(crate) fn updating_since(&self, now: Timestamp) -> Timestamp {
        let updating = condition::find(&self.status.conditions, "Updating");
        let updating = updating.filter(|updating| updating.status == "True");
        updating.map_or(now, |updating| updating.last_transition_time.0)
    }

    /// Marks the running operation as overdue and returns whether it was not marked before.
    pub(crate) fn mark_overdue(&mut self, message: &str, now: Timestamp) -> bool {
        let before = condition::find(&self.status.conditions, "Updating");
        let is_new = before.is_none_or(|before| before.reason != OVERDUE);
        self.set_condition("Updating", "True", OVERDUE, message, now);
        is_new
    }

    /// Returns whether the CredentialsValid condition is False.
    pub(crate) fn is_credential_rejected(&self) -> bool {
        condition::find(&self.status.conditions, "CredentialsValid")
            .is_some_and(|valid| valid.status == "False")
    }

    pub(crate) fn set_credentials_valid(
        &mut self,
        are: bool,
        reason: &str,
        message: &str,
        now: Timestamp,
    ) {
        let status = if are { "True" } else { "False" };
        self.set_condition("CredentialsValid", status, reason, message, now);
    }

    pub(crate) fn set_condition(
        &mut self,
        type_: &str,
        status: &str,
        reason: &str,
        message: &str,
        now: Timestamp,
    ) {
        let desired = condition::new(type_, status, reason, message, now);
        condition::set(&mut self.status.conditions, desired);
    }
}
