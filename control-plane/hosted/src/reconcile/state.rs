//! The HostedCluster that is being reconciled, and the status that is built for it.

use std::time::Duration;

use evenkeel_shared::{
    condition,
    hosted::{
        ALLOW_LAST_POOL, Difference, HostedClusterStatus, OperationStatus, Phase, Provider,
        ProviderStatus, REFRESH, intent::IntentStatus,
    },
};
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::{Value, json};

use super::operation::SUCCEEDED;
use crate::{
    intent,
    merge::{self, MergeOutcome},
    operation::Operation,
    plan::Plan,
    provider::{Activity, Observation},
};

/// How long a cloud's eventually consistent reads may miss a completed operation or a console edit.
const MAX_READ_LAG: SignedDuration = SignedDuration::from_secs(30);

/// How long after a lost response the cloud may still execute a create request.
const MAX_CREATE_DELAY: SignedDuration = SignedDuration::from_mins(5);

/// The reason of the Updating condition when an operation takes too long.
const OVERDUE: &str = "Overdue";
/// The maximum number of conflicts that a condition message lists.
const MAX_REPORTED_CONFLICTS: usize = 5;
/// The maximum number of create request tokens in `status.asked`.
const MAX_CREATE_TOKENS: usize = 20;

pub(super) struct State {
    pub object: Value,
    pub provider: Provider,
    pub status: HostedClusterStatus,
    pub intent: IntentStatus,
}

impl State {
    pub fn new(object: Value, provider: Provider) -> Self {
        let status = HostedClusterStatus::deserialize(&object["status"]).unwrap_or_default();
        Self {
            intent: IntentStatus::deserialize(&object["status"]).unwrap_or_default(),
            object,
            provider,
            status,
        }
    }

    /// Returns the whole status, as it is stored.
    pub fn status_json(&self) -> Value {
        let mut status = json!(self.status);
        if let (Value::Object(fields), Value::Object(more)) = (&mut status, json!(self.intent)) {
            fields.extend(more);
        }
        status
    }

    pub fn config(&self) -> &Value {
        &self.object["spec"][self.provider.config_field()]
    }

    pub fn set_config(&mut self, config: Value) {
        self.object["spec"][self.provider.config_field()] = config;
    }

    pub fn is_imported(&self) -> bool {
        self.config()["imported"] == true
    }

    /// Returns whether the cluster is not imported and its config has not been filled in from the cloud yet.
    pub fn is_new(&self) -> bool {
        self.synced_spec().is_null() && !self.is_imported()
    }

    /// Returns whether this object may change the cluster, because it imported or created it.
    pub fn owns_cluster(&self) -> bool {
        self.is_imported() || self.status.has_made(self.provider)
    }

    pub fn is_deleting(&self) -> bool {
        !self.object["metadata"]["deletionTimestamp"].is_null()
    }

    fn annotation(&self, name: &str) -> Option<&str> {
        self.object["metadata"]["annotations"][name].as_str()
    }

    pub fn allows_last_pool(&self) -> bool {
        self.annotation(ALLOW_LAST_POOL) == Some("true")
    }

    /// Records the observed generation and refresh request. A new generation sets `lastEditTime` to `now`.
    pub fn observe_spec(&mut self, now: Timestamp) {
        let generation = self.object["metadata"]["generation"].as_i64();
        if self.status.observed_generation != generation {
            self.status.last_edit_time = Some(now.to_string());
        }
        self.observe_own_write();
    }

    /// Records the observed generation and refresh request without counting a user's edit.
    pub fn observe_own_write(&mut self) {
        self.status.last_refresh_request = self.annotation(REFRESH).map(str::to_owned);
        self.status.observed_generation = self.object["metadata"]["generation"].as_i64();
    }

    /// Returns for how much longer reads of the cloud may predate the last edit of the spec.
    pub fn remaining_edit_lag(&self, now: Timestamp) -> Option<Duration> {
        let edited = self.status.last_edit_time.as_ref()?;
        time_until(edited.parse::<Timestamp>().ok()? + MAX_READ_LAG, now)
    }

    /// Adds a finalizer and returns whether it was missing.
    pub fn add_finalizer(&mut self, finalizer: &str) -> bool {
        let list = &mut self.object["metadata"]["finalizers"];
        if !list.is_array() {
            *list = json!([]);
        }
        match list.as_array_mut() {
            Some(list) if !list.iter().any(|name| name == finalizer) => {
                list.push(finalizer.into());
                true
            }
            _ => false,
        }
    }

    fn provider_status_mut(&mut self) -> &mut ProviderStatus {
        let status = match self.provider {
            Provider::Aks => &mut self.status.aks_status,
            Provider::Eks => &mut self.status.eks_status,
            Provider::Gke => &mut self.status.gke_status,
        };
        status.get_or_insert_default()
    }

    pub fn upstream(&self) -> Option<&Value> {
        self.status.of(self.provider)?.upstream_spec.as_ref()
    }

    pub fn synced_spec(&self) -> &Value {
        let status = self.status.of(self.provider);
        let synced = status.and_then(|status| status.synced_spec.as_ref());
        synced.unwrap_or(&Value::Null)
    }

    /// Returns whether the cluster is in this account. An unknown account on either side matches.
    pub fn is_in_account(&self, account: &str) -> bool {
        let known = self.known_account();
        known.is_empty() || account.is_empty() || known.eq_ignore_ascii_case(account)
    }

    pub fn known_account(&self) -> &str {
        let status = self.status.of(self.provider);
        status.map_or("", |status| status.account.as_str())
    }

    /// Resets the provider status for a cluster that is about to be created in this account.
    pub fn reset_provider_status(&mut self, account: String) {
        *self.provider_status_mut() = ProviderStatus {
            account,
            ..ProviderStatus::default()
        };
    }

    /// Clears `status.created` once the last request is too old to take effect, so that a later cluster is not claimed.
    pub fn expire_create_request(&mut self, now: Timestamp) {
        let requested = self.status.operation.as_ref();
        let requested = requested.and_then(|current| current.started.parse::<Timestamp>().ok());
        if requested.is_none_or(|requested| now.duration_since(requested) >= MAX_CREATE_DELAY) {
            self.status.created = None;
        }
    }

    /// Records the token of a create request.
    pub fn record_create_request(&mut self, token: &str) {
        self.status.created.get_or_insert_with(|| token.to_owned());
        let requested = &mut self.status.asked;
        requested.push(token.to_owned());
        if requested.len() > MAX_CREATE_TOKENS {
            requested.remove(0);
        }
    }

    /// Claims a cluster that reports the token of one of this object's create requests, however late it appears.
    pub fn claim_if_created(&mut self, observation: &Observation) {
        if !self.owns_cluster() && self.status.asked.contains(&observation.made_by) {
            self.status.created = Some(observation.made_by.clone());
        }
    }

    /// Returns whether the cluster that this object created was replaced by another of the same name.
    pub fn is_replaced(&self, observation: &Observation) -> bool {
        let status = self.status.of(self.provider);
        let known = status.map_or("", |status| status.instance.as_str());
        !self.is_imported()
            && !known.is_empty()
            && !observation.instance.is_empty()
            && known != observation.instance
    }

    /// Drops all status about the cluster, including the record that this object created it.
    pub fn forget_cluster(&mut self) {
        self.intent = IntentStatus::default();
        let before = std::mem::take(&mut self.status);
        self.status = HostedClusterStatus {
            conditions: before.conditions,
            last_refresh_time: before.last_refresh_time,
            last_refresh_request: before.last_refresh_request,
            observed_generation: before.observed_generation,
            last_edit_time: before.last_edit_time,
            ..HostedClusterStatus::default()
        };
    }

    pub fn record_observation(&mut self, observation: &Observation) {
        let status = self.provider_status_mut();
        if !observation.account.is_empty() {
            status.account.clone_from(&observation.account);
        }
        if !observation.instance.is_empty() {
            status.instance.clone_from(&observation.instance);
        }
        status.upstream_spec = Some(observation.upstream.clone());
        status.pool_zones.clone_from(&observation.pool_zones);
        self.update_effective_spec();
    }

    /// Updates `status.effectiveSpec`.
    fn update_effective_spec(&mut self) {
        let upstream = self.upstream().cloned().unwrap_or_default();
        let fields = self.provider.fields();
        let effective = merge::overlay(fields, &upstream, self.config(), self.synced_spec());
        self.status.effective_spec = Some(effective);
    }

    /// Copies a merge result into the status and returns the new conflicts. A known conflict is not new when only its upstream
    /// value changed, because the size of an autoscaling pool changes constantly.
    pub fn record_merge(&mut self, outcome: &MergeOutcome) -> Vec<Difference> {
        if self.unsettled_operation().is_some()
            && let Some(current) = &mut self.status.operation
        {
            // The base now includes the operation's changes.
            current.settled = true;
        }
        self.provider_status_mut().synced_spec = Some(outcome.synced.clone());
        self.update_effective_spec();
        self.status.managed_fields.clone_from(&outcome.managed);
        self.status.drift.clone_from(&outcome.drift);
        let before = std::mem::replace(&mut self.status.conflicts, outcome.conflicts.clone());
        let is_known = |conflict: &&Difference| {
            before.iter().any(|known| {
                known.path == conflict.path
                    && known.desired == conflict.desired
                    && known.reason == conflict.reason
            })
        };
        let conflicts = outcome.conflicts.iter();
        conflicts
            .filter(|conflict| !is_known(conflict))
            .cloned()
            .collect()
    }

    /// Sets the phase and conditions after a merge. `pending` has the operations to send now or later.
    pub fn update_sync_status(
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
            self.set_synced(false, "FailedInCloud", &error.clone(), now);
        } else if !observation.problems.is_empty() {
            self.set_synced(false, "Unhealthy", &observation.problems.join("; "), now);
        } else if let Some(held) = held.filter(|_| pending.is_empty()) {
            self.set_synced(false, "Held", &held, now);
        } else if let Some(drift) = self.status.drift.first() {
            let message = format!("{}: {}", drift.path, drift.reason);
            match self.failure_message(|operation| pending.contains(operation)) {
                Some(failure) => self.set_synced(false, "PushFailed", &failure, now),
                None => self.set_synced(false, "Drift", &message, now),
            }
        } else if conflicts > 0 {
            self.set_synced(false, "Conflict", &message, now);
        } else {
            self.set_synced(true, "InStep", "the spec and the cloud are in sync", now);
        }
    }

    /// Sets the Held condition. Returns its message if a change is held.
    fn report_held(&mut self, now: Timestamp) -> Option<String> {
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

    /// Returns the last stored operation, if it can be decoded.
    pub fn operation(&self) -> Option<Operation> {
        decode_operation(self.status.operation.as_ref()?)
    }

    /// Returns the last operation if it succeeded and the base does not include its changes yet.
    pub fn unsettled_operation(&self) -> Option<Operation> {
        let current = self.status.operation.as_ref()?;
        let is = current.outcome == SUCCEEDED && !current.settled;
        is.then(|| self.operation()).flatten()
    }

    /// Returns whether the last operation is unfinished or not yet in the base.
    pub fn has_pending_operation(&self) -> bool {
        let current = self.status.operation.as_ref();
        current.is_some_and(|current| current.outcome.is_empty())
            || self.unsettled_operation().is_some()
    }

    /// Returns the time since the cloud was last read.
    pub fn time_since_refresh(&self, now: Timestamp) -> SignedDuration {
        let refreshed = self.status.last_refresh_time.as_ref();
        let refreshed = refreshed.and_then(|time| time.parse::<Timestamp>().ok());
        refreshed.map_or(SignedDuration::MAX, |refreshed| {
            now.duration_since(refreshed)
        })
    }

    /// Returns whether reads of the cloud may still predate the end of the last operation.
    pub fn may_lag(&self, now: Timestamp) -> bool {
        let ended = self.status.operation.as_ref();
        let ended = ended.and_then(|current| current.finished.as_ref()?.parse().ok());
        ended.is_some_and(|ended: Timestamp| now.duration_since(ended) < MAX_READ_LAG)
    }

    pub fn set_phase(&mut self, phase: Phase) {
        self.status.phase = Some(phase);
    }

    pub fn set_synced(&mut self, is: bool, reason: &str, message: &str, now: Timestamp) {
        self.set_condition(
            "Synced",
            if is { "True" } else { "False" },
            reason,
            message,
            now,
        );
    }

    pub fn set_updating(&mut self, is: bool, what: &str, now: Timestamp) {
        let (status, reason) = if is {
            ("True", "Running")
        } else {
            ("False", "Idle")
        };
        self.set_condition("Updating", status, reason, what, now);
    }

    /// Returns when the Updating condition became True, or `now` if it is not True.
    pub fn updating_since(&self, now: Timestamp) -> Timestamp {
        let updating = condition::find(&self.status.conditions, "Updating");
        let updating = updating.filter(|updating| updating.status == "True");
        updating.map_or(now, |updating| updating.last_transition_time.0)
    }

    /// Marks the running operation as overdue and returns whether it was not marked before.
    pub fn mark_overdue(&mut self, message: &str, now: Timestamp) -> bool {
        let before = condition::find(&self.status.conditions, "Updating");
        let is_new = before.is_none_or(|before| before.reason != OVERDUE);
        self.set_condition("Updating", "True", OVERDUE, message, now);
        is_new
    }

    /// Returns whether the CredentialsValid condition is False.
    pub fn is_credential_rejected(&self) -> bool {
        condition::find(&self.status.conditions, "CredentialsValid")
            .is_some_and(|valid| valid.status == "False")
    }

    pub fn set_credentials_valid(
        &mut self,
        are: bool,
        reason: &str,
        message: &str,
        now: Timestamp,
    ) {
        let status = if are { "True" } else { "False" };
        self.set_condition("CredentialsValid", status, reason, message, now);
    }

    fn set_condition(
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

/// Returns the time until `then`, if it is in the future.
pub(super) fn time_until(then: Timestamp, now: Timestamp) -> Option<Duration> {
    let remaining = Duration::try_from(now.duration_until(then)).ok();
    remaining.filter(|remaining| !remaining.is_zero())
}

pub(super) fn decode_operation(operation: &OperationStatus) -> Option<Operation> {
    Operation::deserialize(operation.request.as_ref()?).ok()
}
