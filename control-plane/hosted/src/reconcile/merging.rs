//! Merges a HostedCluster's spec with the cloud, and holds the changes that need a confirmation.

use evenkeel_shared::hosted::{
    ConflictPolicy,
    intent::{ConflictChoice, HeldOperation, RESOLVE},
};
use jiff::Timestamp;
use serde_json::Value;

use super::state::State;
use crate::{
    intent::{self, Situation},
    merge::{self, MergeInput, MergeOutcome},
};

impl State {
    /// Merges the spec with the cloud's config. `why`, if set, is the reason that upstream values cannot be adopted.
    pub fn merge(&self, upstream: &Value, why: Option<&str>, now: Timestamp) -> MergeOutcome {
        let provider = self.provider;
        let mut config = self.config().clone();
        if self.is_new() {
            config = merge::fill_from_upstream(provider.fields(), &config, upstream);
        }
        let mut synced = self.synced_spec().clone();
        if let Some(operation) = self.unsettled_operation() {
            synced = merge::apply_to_base(provider, &synced, &operation);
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
        merge::merge_with_choices(&input, why, &self.choices())
    }

    fn choices(&self) -> Vec<ConflictChoice> {
        ConflictChoice::open_of(&self.object).unwrap_or_default()
    }

    /// Records that the choices have had their effect, once none waits for a push. A later conflict then needs a new choice, even
    /// if it has the same values.
    pub fn retire_choices(&mut self, outcome: &MergeOutcome) {
        let is_waiting =
            |choice: &ConflictChoice| outcome.drift.iter().any(|drift| choice.is_about(drift));
        if !self.choices().iter().any(is_waiting) {
            let annotation = self.object["metadata"]["annotations"][RESOLVE].as_str();
            self.intent.last_resolve_request = annotation.map(str::to_owned);
        }
    }

    fn situation<'a>(&'a self, upstream: &'a Value) -> Situation<'a> {
        Situation {
            provider: self.provider,
            object: &self.object,
            upstream,
            base: self.synced_spec(),
            succeeded: self.unsettled_operation(),
        }
    }

    /// Updates the stale values before `adopted` replaces the config. Returns whether they have changed.
    pub fn remember_stale_values(&mut self, upstream: &Value, adopted: &Value) -> bool {
        let mut intent = self.intent.clone();
        self.situation(upstream).remember(&mut intent, adopted);
        std::mem::replace(&mut self.intent, intent) != self.intent
    }

    /// Takes the held changes out of `outcome`. Returns a message for each that was not held before.
    pub fn hold(
        &mut self,
        upstream: &Value,
        outcome: &mut MergeOutcome,
        token: &str,
    ) -> Vec<String> {
        let mut intent = self.intent.clone();
        self.situation(upstream).hold(&mut intent, outcome, token);
        let before = std::mem::replace(&mut self.intent, intent).held_operations;
        for held in self.held() {
            for drift in outcome
                .drift
                .iter_mut()
                .filter(|drift| drift.path == held.path)
            {
                drift.reason = format!("held, because {}", held.reason);
            }
        }
        let new = self
            .held()
            .filter(|held| before.iter().all(|known| known.id != held.id));
        new.map(intent::describe).collect()
    }

    /// Returns the changes that wait for a confirmation.
    pub fn held(&self) -> impl Iterator<Item = &HeldOperation> {
        self.intent
            .held_operations
            .iter()
            .filter(|held| !held.confirmed)
    }
}
