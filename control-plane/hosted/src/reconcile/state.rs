//! The HostedCluster that is being reconciled, and the status that is built for it.

use std::time::Duration;

use evenkeel_shared::hosted::{
    ALLOW_LAST_POOL, Difference, FINALIZER, HostedClusterStatus, OperationStatus, Provider,
    ProviderStatus, REFRESH,
};
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::{Value, json};

use super::operation::SUCCEEDED;
use crate::{
    merge::{self, MergeOutcome},
    operation::Operation,
    provider::{Activity, Observation},
};

/// How long a cloud's eventually consistent reads may miss a completed operation or a console edit.
const MAX_READ_LAG: SignedDuration = SignedDuration::from_secs(30);

/// How long after a lost response the cloud may still execute a create request.
const MAX_CREATE_DELAY: SignedDuration = SignedDuration::from_mins(5);

/// The maximum number of create request tokens in `status.asked`.
const MAX_CREATE_TOKENS: usize = 20;

pub(super) struct State {
    pub object: Value,
    pub provider: Provider,
    pub status: HostedClusterStatus,
    /// Whether the last observation reports the cluster as failed.
    pub is_failed: bool,
    /// The pools that the last observation reports as failed.
    pub failed_pools: Vec<String>,
    /// The creation token that the last observation reports.
    pub made_by: String,
}

impl State {
    pub(super) fn new(object: Value, provider: Provider) -> Self {
        let status = HostedClusterStatus::deserialize(&object["status"]).unwrap_or_default();
        let mut state = Self {
            object,
            provider,
            status,
            is_failed: false,
            failed_pools: Vec::new(),
            made_by: String::new(),
        };
        state.finish_adoption();
        state
    }

    pub(super) fn config(&self) -> &Value {
        &self.object["spec"][self.provider.config_field()]
    }

    pub(super) fn set_config(&mut self, config: Value) {
        self.object["spec"][self.provider.config_field()] = config;
    }

    pub(crate) fn is_imported(&self) -> bool {
        self.config()["imported"] == true
    }

    /// Returns whether the cluster is not imported and its config has not been filled in from the cloud yet.
    pub(super) fn is_new(&self) -> bool {
        self.synced_spec().is_null() && !self.is_imported()
    }

    /// Returns whether this object may change the cluster, because it imported or created it.
    pub(crate) fn owns_cluster(&self) -> bool {
        self.is_imported() || self.status.has_made(self.provider)
    }

    pub(super) fn is_deleting(&self) -> bool {
        !self.object["metadata"]["deletionTimestamp"].is_null()
    }

    /// Returns whether deleting the object deletes a cluster: one that it has requested, and neither imported, retained nor orphaned.
    pub(crate) fn deletes_cluster(&self) -> bool {
        let was_requested = self.owns_cluster() || !self.status.asked.is_empty();
        let mut finalizers = self.object["metadata"]["finalizers"]
            .as_array()
            .into_iter()
            .flatten();
        let is_orphaned = self.is_deleting() && finalizers.all(|name| name != FINALIZER);
        was_requested
            && !is_orphaned
            && !self.is_imported()
            && self.object["spec"]["deletionPolicy"] != "Retain"
    }

    /// Returns whether the spec has changed since the controller last read the cloud for it.
    pub(super) fn is_edited(&self) -> bool {
        self.status.observed_generation != self.object["metadata"]["generation"].as_i64()
    }

    fn annotation(&self, name: &str) -> Option<&str> {
        self.object["metadata"]["annotations"][name].as_str()
    }

    pub(crate) fn allows_last_pool(&self) -> bool {
        self.annotation(ALLOW_LAST_POOL) == Some("true")
    }

    /// Records the observed generation and refresh request. A new generation sets `lastEditTime` to `now`.
    pub(crate) fn observe_spec(&mut self, now: Timestamp) {
        if self.is_edited() {
            self.status.last_edit_time = Some(now.to_string());
        }
        self.observe_own_write();
    }

    /// Records the observed generation and refresh request without counting a user's edit.
    pub(crate) fn observe_own_write(&mut self) {
        self.status.last_refresh_request = self.annotation(REFRESH).map(str::to_owned);
        self.status.observed_generation = self.object["metadata"]["generation"].as_i64();
    }

    /// Returns for how much longer reads of the cloud may predate the last edit of the spec.
    pub(crate) fn remaining_edit_lag(&self, now: Timestamp) -> Option<Duration> {
        let edited = self.status.last_edit_time.as_ref()?;
        time_until(edited.parse::<Timestamp>().ok()? + MAX_READ_LAG, now)
    }

    /// Adds a finalizer and returns whether it was missing.
    pub(crate) fn add_finalizer(&mut self, finalizer: &str) -> bool {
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

    pub(super) fn upstream(&self) -> Option<&Value> {
        self.status.of(self.provider)?.upstream_spec.as_ref()
    }

    pub(crate) fn synced_spec(&self) -> &Value {
        let status = self.status.of(self.provider);
        let synced = status.and_then(|status| status.synced_spec.as_ref());
        synced.unwrap_or(&Value::Null)
    }

    /// Returns whether the cluster is in this account. An unknown account on either side matches.
    pub(crate) fn is_in_account(&self, account: &str) -> bool {
        let known = self.known_account();
        known.is_empty() || account.is_empty() || known.eq_ignore_ascii_case(account)
    }

    pub(crate) fn known_account(&self) -> &str {
        let status = self.status.of(self.provider);
        status.map_or("", |status| status.account.as_str())
    }

    /// Resets the provider status for a cluster that is about to be created in this account.
    pub(crate) fn reset_provider_status(&mut self, account: String) {
        *self.provider_status_mut() = ProviderStatus {
            account,
            ..ProviderStatus::default()
        };
    }

    /// Clears `status.created` once the last request is too old to take effect, so that a later cluster is not claimed.
    pub(crate) fn expire_create_request(&mut self, now: Timestamp) {
        let requested = self.status.operation.as_ref();
        let requested = requested.and_then(|current| current.started.parse::<Timestamp>().ok());
        if requested.is_none_or(|requested| now.duration_since(requested) >= MAX_CREATE_DELAY) {
            self.status.created = None;
        }
    }

    /// Records the token of a create request.
    pub(crate) fn record_create_request(&mut self, token: &str) {
        self.status.created.get_or_insert_with(|| token.to_owned());
        let requested = &mut self.status.asked;
        requested.push(token.to_owned());
        if requested.len() > MAX_CREATE_TOKENS {
            requested.remove(0);
        }
    }

    /// Claims a cluster that reports the token of one of this object's create requests, however late it appears. Gives up the claim
    /// to a new cluster that reports another token.
    pub(crate) fn claim_if_created(&mut self, Observation { made_by, .. }: &Observation) {
        if self.status.asked.contains(made_by) {
            if !self.owns_cluster() {
                self.status.created = Some(made_by.clone());
            }
        } else if self.is_new() && !made_by.is_empty() {
            self.status.created.take_if(|token| token != made_by);
        }
    }

    /// Returns whether the cluster that this object created was replaced by another of the same name.
    pub(super) fn is_replaced(&self, observation: &Observation) -> bool {
        !self.is_imported() && self.knows_other(observation)
    }

    /// Returns whether the status is about another cluster of the same name.
    pub(crate) fn knows_other(&self, observation: &Observation) -> bool {
        let status = self.status.of(self.provider);
        let known = status.map_or("", |status| status.instance.as_str());
        !known.is_empty() && !observation.instance.is_empty() && known != observation.instance
    }

    /// Drops all status about the cluster, including the record that this object created it.
    pub(crate) fn forget_cluster(&mut self) {
        self.status.held_operations.clear();
        self.status.stale_values.clear();
        self.status.last_resolve_request = None;
        self.status.drain_time.clear();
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

    pub(crate) fn record_observation(&mut self, observation: &Observation) {
        self.is_failed = matches!(observation.activity, Activity::Failed(_));
        self.failed_pools.clone_from(&observation.failed_pools);
        self.made_by.clone_from(&observation.made_by);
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

    /// Stores the base of a merge, which includes what the last operation has done.
    pub(crate) fn set_base(&mut self, base: Value) {
        if let Some(last) = &mut self.status.operation {
            last.settled |= !last.outcome.is_empty();
        }
        self.provider_status_mut().synced_spec = Some(base);
    }

    /// Copies a merge result into the status and returns the new conflicts. A known conflict is not new when only its upstream
    /// value changed, because the size of an autoscaling pool changes constantly.
    pub(crate) fn record_merge(&mut self, outcome: &MergeOutcome) -> Vec<Difference> {
        self.set_base(outcome.synced.clone());
        (self.status.failed_creations).retain(|name| self.failed_pools.contains(name));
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

    /// Returns the last stored operation, if it can be decoded.
    pub(super) fn operation(&self) -> Option<Operation> {
        decode_operation(self.status.operation.as_ref()?)
    }

    /// Returns the last operation if it succeeded and the base does not include its changes yet.
    pub(crate) fn unsettled_operation(&self) -> Option<Operation> {
        let current = self.status.operation.as_ref()?;
        let is = current.outcome == SUCCEEDED && !current.settled;
        is.then(|| self.operation()).flatten()
    }

    /// Returns whether the last operation is unfinished or not yet in the base.
    pub(crate) fn has_pending_operation(&self) -> bool {
        let current = self.status.operation.as_ref();
        current.is_some_and(|current| current.outcome.is_empty())
            || self.unsettled_operation().is_some()
    }

    /// Returns the time since the cloud was last read.
    pub(crate) fn time_since_refresh(&self, now: Timestamp) -> SignedDuration {
        let refreshed = self.status.last_refresh_time.as_ref();
        let refreshed = refreshed.and_then(|time| time.parse::<Timestamp>().ok());
        refreshed.map_or(SignedDuration::MAX, |refreshed| {
            now.duration_since(refreshed)
        })
    }

    /// Returns whether reads of the cloud may still predate the end of the last operation.
    pub(crate) fn may_lag(&self, now: Timestamp) -> bool {
        let ended = self.status.operation.as_ref();
        let ended = ended.and_then(|current| current.finished.as_ref()?.parse().ok());
        ended.is_some_and(|ended: Timestamp| now.duration_since(ended) < MAX_READ_LAG)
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
