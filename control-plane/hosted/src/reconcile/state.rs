//! The HostedCluster that is being reconciled, and the status that is built for it.

use std::time::Duration;

use evenkeel_shared::{
    condition,
    hosted::{
        ALLOW_LAST_POOL, Difference, HostedClusterStatus, OperationStatus, Phase, Provider,
        ProviderStatus, REFRESH,
    },
};
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::{Value, json};

use super::operation::SUCCEEDED;
use crate::{
    merge::{self, Outcome},
    operation::Operation,
    plan::Plan,
    provider::{Activity, Observation},
};

/// How long a cloud's eventually consistent reads may miss a completed operation or a console edit.
const LAG: SignedDuration = SignedDuration::from_secs(30);

/// How long after a lost response the cloud may still execute a create request.
const LATE: SignedDuration = SignedDuration::from_mins(5);

/// The reason of the Updating condition when an operation takes too long.
const OVERDUE: &str = "Overdue";
/// The maximum number of conflicts that a condition message lists.
const CONFLICTS_TOLD: usize = 5;
/// The maximum number of create request tokens in `status.asked`.
const REQUESTS_KEPT: usize = 20;

pub(super) struct State {
    pub object: Value,
    pub provider: Provider,
    pub status: HostedClusterStatus,
}

impl State {
    pub fn of(object: Value, provider: Provider) -> Self {
        let status = HostedClusterStatus::deserialize(&object["status"]).unwrap_or_default();
        Self {
            object,
            provider,
            status,
        }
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
    pub fn is_ours(&self) -> bool {
        self.is_imported() || self.status.has_made(self.provider)
    }

    pub fn is_ending(&self) -> bool {
        !self.object["metadata"]["deletionTimestamp"].is_null()
    }

    fn annotation(&self, name: &str) -> Option<&str> {
        self.object["metadata"]["annotations"][name].as_str()
    }

    pub fn allows_last_pool(&self) -> bool {
        self.annotation(ALLOW_LAST_POOL) == Some("true")
    }

    /// Records the observed generation and refresh request. A new generation sets `lastEditTime` to `now`.
    pub fn saw_request(&mut self, now: Timestamp) {
        let generation = self.object["metadata"]["generation"].as_i64();
        if self.status.observed_generation != generation {
            self.status.last_edit_time = Some(now.to_string());
        }
        self.saw_own_edit();
    }

    /// Records the observed generation and refresh request without counting a user's edit.
    pub fn saw_own_edit(&mut self) {
        self.status.last_refresh_request = self.annotation(REFRESH).map(str::to_owned);
        self.status.observed_generation = self.object["metadata"]["generation"].as_i64();
    }

    /// Returns for how much longer reads of the cloud may predate the last edit of the spec.
    pub fn edit_settles(&self, now: Timestamp) -> Option<Duration> {
        let edited = self.status.last_edit_time.as_ref()?;
        left(edited.parse::<Timestamp>().ok()? + LAG, now)
    }

    /// Adds a finalizer and returns whether it was missing.
    pub fn hold(&mut self, finalizer: &str) -> bool {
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

    fn of_provider_mut(&mut self) -> &mut ProviderStatus {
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
    pub fn is_in(&self, account: &str) -> bool {
        let known = self.known_account();
        known.is_empty() || account.is_empty() || known.eq_ignore_ascii_case(account)
    }

    pub fn known_account(&self) -> &str {
        let status = self.status.of(self.provider);
        status.map_or("", |status| status.account.as_str())
    }

    /// Resets the provider status for a cluster that is about to be created in this account.
    pub fn begin_in(&mut self, account: String) {
        *self.of_provider_mut() = ProviderStatus {
            account,
            ..ProviderStatus::default()
        };
    }

    /// Clears `status.created` once the last request is too old to take effect, so that a later cluster is not claimed.
    pub fn was_not_made(&mut self, now: Timestamp) {
        let asked = self.status.operation.as_ref();
        let asked = asked.and_then(|standing| standing.started.parse::<Timestamp>().ok());
        if asked.is_none_or(|asked| now.duration_since(asked) >= LATE) {
            self.status.created = None;
        }
    }

    /// Records the token of a create request.
    pub fn asks(&mut self, token: &str) {
        self.status.created.get_or_insert_with(|| token.to_owned());
        let asked = &mut self.status.asked;
        asked.push(token.to_owned());
        if asked.len() > REQUESTS_KEPT {
            asked.remove(0);
        }
    }

    /// Claims a cluster that reports the token of one of this object's create requests, however late it appears.
    pub fn recognize(&mut self, seen: &Observation) {
        if !self.is_ours() && self.status.asked.contains(&seen.made_by) {
            self.status.created = Some(seen.made_by.clone());
        }
    }

    /// Returns whether the cluster that this object created was replaced by another of the same name.
    pub fn is_replaced(&self, seen: &Observation) -> bool {
        let status = self.status.of(self.provider);
        let known = status.map_or("", |status| status.instance.as_str());
        !self.is_imported()
            && !known.is_empty()
            && !seen.instance.is_empty()
            && known != seen.instance
    }

    /// Drops all status about the cluster, including the record that this object created it.
    pub fn forget(&mut self) {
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

    pub fn observed(&mut self, seen: &Observation) {
        let status = self.of_provider_mut();
        if !seen.account.is_empty() {
            status.account.clone_from(&seen.account);
        }
        if !seen.instance.is_empty() {
            status.instance.clone_from(&seen.instance);
        }
        status.upstream_spec = Some(seen.upstream.clone());
        status.pool_zones.clone_from(&seen.pool_zones);
        self.show();
    }

    /// Updates `status.effectiveSpec`.
    fn show(&mut self) {
        let upstream = self.upstream().cloned().unwrap_or_default();
        let fields = self.provider.fields();
        let shown = merge::overlay(fields, &upstream, self.config(), self.synced_spec());
        self.status.effective_spec = Some(shown);
    }

    /// Copies a merge result into the status and returns the new conflicts. A known conflict is not new when only its upstream
    /// value changed, because the size of an autoscaling pool changes constantly.
    pub fn merged(&mut self, outcome: &Outcome) -> Vec<Difference> {
        if self.unsettled().is_some()
            && let Some(standing) = &mut self.status.operation
        {
            // The base now includes the operation's changes.
            standing.settled = true;
        }
        self.of_provider_mut().synced_spec = Some(outcome.synced.clone());
        self.show();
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
        let news = outcome.conflicts.iter();
        news.filter(|conflict| !is_known(conflict))
            .cloned()
            .collect()
    }

    /// Sets the phase and conditions after a merge. `pending` has the operations to send now or later.
    pub fn standing(
        &mut self,
        plan: &Plan,
        wanted: &[Operation],
        seen: &Observation,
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
        let kept = failed
            .into_iter()
            .filter(|one| read(one).is_some_and(|operation| wanted.contains(&operation)));
        self.status.failed_operations = kept.collect();
        match &seen.activity {
            Activity::Failed(_) => self.phase(Phase::Failed),
            _ => self.phase(Phase::Active),
        }
        let conflicts = self.status.conflicts.len();
        let (status, reason, message) = if conflicts == 0 {
            let message = "no field was changed on both sides".to_owned();
            ("False", "None", message)
        } else {
            let told = self.status.conflicts.iter().take(CONFLICTS_TOLD);
            let told = told.map(|conflict| format!("{}: {}", conflict.path, conflict.reason));
            let mut told = told.collect::<Vec<_>>();
            if conflicts > CONFLICTS_TOLD {
                told.push(format!("and {} more", conflicts - CONFLICTS_TOLD));
            }
            let told = told.join("; ");
            (
                "True",
                "ChangedOnBothSides",
                format!("not synced until the conflict is resolved: {told}"),
            )
        };
        self.condition("Conflicted", status, reason, &message, now);
        if let Activity::Failed(words) = &seen.activity {
            self.synced(false, "FailedInCloud", &words.clone(), now);
        } else if !seen.problems.is_empty() {
            self.synced(false, "Unhealthy", &seen.problems.join("; "), now);
        } else if let Some(drift) = self.status.drift.first() {
            let message = format!("{}: {}", drift.path, drift.reason);
            match self.failure(|operation| wanted.contains(operation)) {
                Some(failure) => self.synced(false, "PushFailed", &failure, now),
                None => self.synced(false, "Drift", &message, now),
            }
        } else if conflicts > 0 {
            self.synced(false, "Conflict", &message, now);
        } else {
            self.synced(true, "InStep", "the spec and the cloud are in sync", now);
        }
    }

    /// Returns the last stored operation, if it can be decoded.
    pub fn operation(&self) -> Option<Operation> {
        read(self.status.operation.as_ref()?)
    }

    /// Returns the last operation if it succeeded and the base does not include its changes yet.
    pub fn unsettled(&self) -> Option<Operation> {
        let standing = self.status.operation.as_ref()?;
        let is = standing.outcome == SUCCEEDED && !standing.settled;
        is.then(|| self.operation()).flatten()
    }

    /// Returns whether the last operation is unfinished or not yet in the base.
    pub fn is_open(&self) -> bool {
        let standing = self.status.operation.as_ref();
        standing.is_some_and(|standing| standing.outcome.is_empty()) || self.unsettled().is_some()
    }

    /// Returns the time since the cloud was last read.
    pub fn unread_for(&self, now: Timestamp) -> SignedDuration {
        let read = self.status.last_refresh_time.as_ref();
        let read = read.and_then(|time| time.parse::<Timestamp>().ok());
        read.map_or(SignedDuration::MAX, |read| now.duration_since(read))
    }

    /// Returns whether reads of the cloud may still predate the end of the last operation.
    pub fn may_lag(&self, now: Timestamp) -> bool {
        let ended = self.status.operation.as_ref();
        let ended = ended.and_then(|standing| standing.finished.as_ref()?.parse().ok());
        ended.is_some_and(|ended: Timestamp| now.duration_since(ended) < LAG)
    }

    pub fn phase(&mut self, phase: Phase) {
        self.status.phase = Some(phase);
    }

    pub fn synced(&mut self, is: bool, reason: &str, message: &str, now: Timestamp) {
        self.condition(
            "Synced",
            if is { "True" } else { "False" },
            reason,
            message,
            now,
        );
    }

    pub fn updating(&mut self, is: bool, what: &str, now: Timestamp) {
        let (status, reason) = if is {
            ("True", "Running")
        } else {
            ("False", "Idle")
        };
        self.condition("Updating", status, reason, what, now);
    }

    /// Returns when the Updating condition became True, or `now` if it is not True.
    pub fn updating_since(&self, now: Timestamp) -> Timestamp {
        let updating = condition::find(&self.status.conditions, "Updating");
        let updating = updating.filter(|updating| updating.status == "True");
        updating.map_or(now, |updating| updating.last_transition_time.0)
    }

    /// Marks the running operation as overdue and returns whether it was not marked before.
    pub fn overdue(&mut self, message: &str, now: Timestamp) -> bool {
        let before = condition::find(&self.status.conditions, "Updating");
        let is_news = before.is_none_or(|before| before.reason != OVERDUE);
        self.condition("Updating", "True", OVERDUE, message, now);
        is_news
    }

    /// Returns whether the CredentialsValid condition is False.
    pub fn is_refused(&self) -> bool {
        condition::find(&self.status.conditions, "CredentialsValid")
            .is_some_and(|valid| valid.status == "False")
    }

    pub fn credentials(&mut self, are: bool, reason: &str, message: &str, now: Timestamp) {
        let status = if are { "True" } else { "False" };
        self.condition("CredentialsValid", status, reason, message, now);
    }

    fn condition(
        &mut self,
        type_: &str,
        status: &str,
        reason: &str,
        message: &str,
        now: Timestamp,
    ) {
        let wanted = condition::new(type_, status, reason, message, now);
        condition::set(&mut self.status.conditions, wanted);
    }
}

/// Returns the time until `then`, if it is in the future.
pub(super) fn left(then: Timestamp, now: Timestamp) -> Option<Duration> {
    let left = Duration::try_from(now.duration_until(then)).ok();
    left.filter(|left| !left.is_zero())
}

pub(super) fn read(operation: &OperationStatus) -> Option<Operation> {
    Operation::deserialize(operation.request.as_ref()?).ok()
}
