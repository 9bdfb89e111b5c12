//! The object of a pass, and its status as it is to become.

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

/// For how long a cloud may answer reads as if an operation that succeeded, or an edit in its console, had not been.
const LAG: SignedDuration = SignedDuration::from_secs(30);

/// For how long a request for a cluster may still be carried out whose answer was lost.
const LATE: SignedDuration = SignedDuration::from_mins(5);

/// The reason of a condition for what runs longer than it should.
const OVERDUE: &str = "Overdue";
/// Conflicts that a condition tells of one by one.
const CONFLICTS_TOLD: usize = 5;
/// Requests for a cluster that are remembered.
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

    /// Whether it is made here, and its config was not yet filled in from the cloud.
    pub fn is_new(&self) -> bool {
        self.synced_spec().is_null() && !self.is_imported()
    }

    /// Whether the cluster in the cloud is this object's to change: it was imported, or made for it.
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

    /// What was asked for here until now is known; an edit that was not known yet counts from `now`.
    pub fn saw_request(&mut self, now: Timestamp) {
        let generation = self.object["metadata"]["generation"].as_i64();
        if self.status.observed_generation != generation {
            self.status.last_edit_time = Some(now.to_string());
        }
        self.saw_own_edit();
    }

    /// The object was written by this loop.
    pub fn saw_own_edit(&mut self) {
        self.status.last_refresh_request = self.annotation(REFRESH).map(str::to_owned);
        self.status.observed_generation = self.object["metadata"]["generation"].as_i64();
    }

    /// How long reads of the cloud may still be from before the last edit here.
    pub fn edit_settles(&self, now: Timestamp) -> Option<Duration> {
        let edited = self.status.last_edit_time.as_ref()?;
        left(edited.parse::<Timestamp>().ok()? + LAG, now)
    }

    /// Adds a finalizer; true when it was not there.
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

    /// Whether the cluster, as far as it is known, is in this account.
    pub fn is_in(&self, account: &str) -> bool {
        let known = self.known_account();
        known.is_empty() || account.is_empty() || known.eq_ignore_ascii_case(account)
    }

    pub fn known_account(&self) -> &str {
        let status = self.status.of(self.provider);
        status.map_or("", |status| status.account.as_str())
    }

    /// The cluster is made anew, in this account.
    pub fn begin_in(&mut self, account: String) {
        *self.of_provider_mut() = ProviderStatus {
            account,
            ..ProviderStatus::default()
        };
    }

    /// The cloud has nothing of the cluster that was asked for: after a while one that shows up is somebody else's.
    pub fn was_not_made(&mut self, now: Timestamp) {
        let asked = self.status.operation.as_ref();
        let asked = asked.and_then(|standing| standing.started.parse::<Timestamp>().ok());
        if asked.is_none_or(|asked| now.duration_since(asked) >= LATE) {
            self.status.created = None;
        }
    }

    /// The cluster is asked for with this token.
    pub fn asks(&mut self, token: &str) {
        self.status.created.get_or_insert_with(|| token.to_owned());
        let asked = &mut self.status.asked;
        asked.push(token.to_owned());
        if asked.len() > REQUESTS_KEPT {
            asked.remove(0);
        }
    }

    /// A cluster that tells a request of ours was made by it, however late.
    pub fn recognize(&mut self, seen: &Observation) {
        if !self.is_ours() && self.status.asked.contains(&seen.made_by) {
            self.status.created = Some(seen.made_by.clone());
        }
    }

    /// Whether this is not the cluster that was made here, but one that somebody made under its name since.
    pub fn is_replaced(&self, seen: &Observation) -> bool {
        let status = self.status.of(self.provider);
        let known = status.map_or("", |status| status.instance.as_str());
        !self.is_imported()
            && !known.is_empty()
            && !seen.instance.is_empty()
            && known != seen.instance
    }

    /// Nothing was made here, and nothing is known.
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

    /// What people are shown: what is known of the cloud under what the config has.
    fn show(&mut self) {
        let upstream = self.upstream().cloned().unwrap_or_default();
        let fields = self.provider.fields();
        let shown = merge::overlay(fields, &upstream, self.config(), self.synced_spec());
        self.status.effective_spec = Some(shown);
    }

    /// Takes over what a merge came to; the conflicts that were not there before come back. Another value of the cloud's is no
    /// news of a leaf that is held already: a pool that scales itself has one after the other.
    pub fn merged(&mut self, outcome: &Outcome) -> Vec<Difference> {
        if self.unsettled().is_some()
            && let Some(standing) = &mut self.status.operation
        {
            // What it did is in the base from now on.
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

    /// Phase and conditions after a merge. `wanted` is what is to be sent, now or later.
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
        // What is not wanted any more is not tried again.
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
            ("True", "ChangedOnBothSides", format!("left alone: {told}"))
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
            self.synced(true, "InStep", "config and cloud agree", now);
        }
    }

    /// The operation that was written last, when it can be read.
    pub fn operation(&self) -> Option<Operation> {
        read(self.status.operation.as_ref()?)
    }

    /// The last operation, if it succeeded and what it did is not in the base yet.
    pub fn unsettled(&self) -> Option<Operation> {
        let standing = self.status.operation.as_ref()?;
        let is = standing.outcome == SUCCEEDED && !standing.settled;
        is.then(|| self.operation()).flatten()
    }

    /// Whether it is open what became of the last operation.
    pub fn is_open(&self) -> bool {
        let standing = self.status.operation.as_ref();
        standing.is_some_and(|standing| standing.outcome.is_empty()) || self.unsettled().is_some()
    }

    /// How long ago the cloud was last read.
    pub fn unread_for(&self, now: Timestamp) -> SignedDuration {
        let read = self.status.last_refresh_time.as_ref();
        let read = read.and_then(|time| time.parse::<Timestamp>().ok());
        read.map_or(SignedDuration::MAX, |read| now.duration_since(read))
    }

    /// Whether reads may still be from before the end of the last operation.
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

    /// Since when something runs.
    pub fn updating_since(&self, now: Timestamp) -> Timestamp {
        let updating = condition::find(&self.status.conditions, "Updating");
        let updating = updating.filter(|updating| updating.status == "True");
        updating.map_or(now, |updating| updating.last_transition_time.0)
    }

    /// Something runs for too long; true when that is news.
    pub fn overdue(&mut self, message: &str, now: Timestamp) -> bool {
        let before = condition::find(&self.status.conditions, "Updating");
        let is_news = before.is_none_or(|before| before.reason != OVERDUE);
        self.condition("Updating", "True", OVERDUE, message, now);
        is_news
    }

    /// Whether the credential is known to be no good.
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

/// The time until `then`, if it has not come.
pub(super) fn left(then: Timestamp, now: Timestamp) -> Option<Duration> {
    let left = Duration::try_from(now.duration_until(then)).ok();
    left.filter(|left| !left.is_zero())
}

pub(super) fn read(operation: &OperationStatus) -> Option<Operation> {
    Operation::deserialize(operation.request.as_ref()?).ok()
}
