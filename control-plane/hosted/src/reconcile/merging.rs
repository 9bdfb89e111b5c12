//! Merges a HostedCluster's spec with the cloud, and holds the changes that need a confirmation.

use evenkeel_shared::hosted::{
    ConflictPolicy,
    intent::{ConflictChoice, HeldOperation, RESOLVE},
};
use jiff::Timestamp;
use serde_json::Value;

use super::{
    operation::{FAILED, SUCCEEDED},
    replacement::is_about_replacement,
    state::State,
};
use crate::{
    intent::{self, Situation},
    merge::{self, MergeInput, MergeOutcome, creation},
    operation::Operation,
};

impl State {
    /// Merges the spec with the cloud's config. `why`, if set, is the reason that upstream values cannot be adopted.
    pub(super) fn merge(
        &self,
        upstream: &Value,
        why: Option<&str>,
        now: Timestamp,
    ) -> MergeOutcome {
        let provider = self.provider;
        let mut config = self.config().clone();
        if self.is_new() {
            config = merge::fill_from_upstream(provider.fields(), &config, upstream);
        }
        let mut synced = self.settled_base(upstream);
        // A pool that never worked is deleted in the console to try again, so its removal is not adopted.
        for name in &self.status.failed_creations {
            let gone = Operation::DeletePool { name: name.clone() };
            if merge::is_visible_upstream(provider, &gone, upstream) {
                synced = merge::apply_to_base(provider, &synced, &gone);
            }
        }
        let policy = self.object["spec"]["conflictPolicy"].as_str();
        let input = MergeInput {
            provider,
            desired: &config,
            upstream,
            synced: &synced,
            policy: &ConflictPolicy::from(policy.unwrap_or("Hold")),
            allow_last_pool: self.allows_last_pool(),
            is_current: self.remaining_edit_lag(now).is_none(),
        };
        merge::merge(&input, why, &self.choices(), &self.failed_pools)
    }

    /// Returns the base with what the last operation has done to the cloud.
    fn settled_base(&self, upstream: &Value) -> Value {
        let (provider, base) = (self.provider, self.synced_spec());
        let Some((record, operation)) =
            (self.status.operation.as_ref().filter(|last| !last.settled)).zip(self.operation())
        else {
            return base.clone();
        };
        let has_succeeded = record.outcome == SUCCEEDED;
        // A failed creation leaves its pool. AKS also keeps the values of a failed update, in a resource that it reports as failed.
        let has_left_values = record.outcome == FAILED
            && record.id.is_some()
            && (matches!(operation, Operation::CreatePool { .. })
                || self.awaits_resend(&operation))
            && merge::is_visible_upstream(provider, &operation, upstream);
        match &operation {
            Operation::CreateCluster { config } if self.is_new() => {
                // The cluster may come from an earlier request, whose response was lost.
                if has_succeeded && ["", &record.token].contains(&self.made_by.as_str()) {
                    creation::as_requested(provider, config)
                } else {
                    creation::as_found(provider, config, upstream)
                }
            }
            _ if has_succeeded || has_left_values => {
                merge::apply_to_base(provider, base, &operation)
            }
            _ => base.clone(),
        }
    }

    fn choices(&self) -> Vec<ConflictChoice> {
        ConflictChoice::open_of(&self.object).unwrap_or_default()
    }

    /// Records that the choices have had their effect, once none waits for a push. A later conflict then needs a new choice, even
    /// if it has the same values.
    pub(crate) fn retire_choices(&mut self, outcome: &MergeOutcome) {
        let is_waiting =
            |choice: &ConflictChoice| outcome.drift.iter().any(|drift| choice.is_about(drift));
        if !self.choices().iter().any(is_waiting) {
            let annotation = self.object["metadata"]["annotations"][RESOLVE].as_str();
            self.status.last_resolve_request = annotation.map(str::to_owned);
        }
    }

    fn situation<'a>(&'a self, upstream: &'a Value) -> Situation<'a> {
        Situation {
            provider: self.provider,
            object: &self.object,
            upstream,
            base: self.synced_spec(),
            succeeded: self.unsettled_operation(),
            unreviewed: &self.status.unreviewed,
        }
    }

    /// Updates the stale values before a merge's config replaces the spec's.
    pub(crate) fn remember_stale_values(&mut self, upstream: &Value, outcome: &MergeOutcome) {
        let mut status = self.status.clone();
        self.situation(upstream).remember(&mut status, outcome);
        self.status = status;
        self.status.unreviewed.clear();
    }

    /// Takes the changes that no edit has asked for out of `outcome`, and lists them as the held ones.
    pub(crate) fn hold_stale(&mut self, upstream: &Value, outcome: &mut MergeOutcome, token: &str) {
        let mut status = self.status.clone();
        let early = status
            .held_operations
            .extract_if(.., |held| is_about_replacement(held));
        // Such an ID was shown only after the removal's other hold had been confirmed.
        let released: Vec<_> = (early.filter(|held| intent::is_confirmed(&self.object, &held.id)))
            .map(|held| held.path)
            .collect();
        self.situation(upstream)
            .hold(&mut status, outcome, &released, token);
        self.status = status;
    }

    /// Takes the held and the waiting changes out of `outcome`. Returns a message for each that was not held before.
    pub(super) fn hold(
        &mut self,
        upstream: &Value,
        outcome: &mut MergeOutcome,
        token: &str,
    ) -> Vec<String> {
        let (early, stale): (Vec<_>, Vec<_>) =
            (self.status.held_operations.iter().cloned()).partition(is_about_replacement);
        self.hold_stale(upstream, outcome, token);
        self.await_replacements(upstream, outcome, &early, token);
        for held in self.held() {
            for drift in outcome
                .drift
                .iter_mut()
                .filter(|drift| drift.path == held.path)
            {
                drift.reason = format!("awaiting confirmation, because {}", held.reason);
            }
        }
        let new = self
            .held()
            .filter(|held| early.iter().chain(&stale).all(|known| known.id != held.id));
        new.map(intent::describe).collect()
    }

    /// Returns the changes that wait for a confirmation.
    pub(super) fn held(&self) -> impl Iterator<Item = &HeldOperation> {
        self.status
            .held_operations
            .iter()
            .filter(|held| !held.confirmed)
    }
}
