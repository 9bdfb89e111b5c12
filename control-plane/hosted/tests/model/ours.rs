//! A model of the reconciler, with the state that it persists between reconciles.

use evenkeel_hosted::{
    merge::{MergeInput, MergeOutcome, apply_to_base, merge},
    operation::Operation,
    plan::plan,
};
use evenkeel_shared::hosted::{ConflictPolicy, Provider};
use serde_json::Value;

use crate::model::{
    cloud::{Cloud, OperationState},
    pool,
    world::{LEAVES, Random, get, initial_config},
};

pub struct ReconcilerModel {
    pub config: Value,
    pub synced: Value,
    /// The token of the operation in flight, stored before the request is sent.
    pending: Option<u64>,
    /// The last stored operation, and whether it succeeded.
    last: Option<(Operation, bool)>,
    tokens: u64,
    /// The cloud revision of the last read.
    seen: usize,
    /// The cloud revision at the last edit of the spec.
    edited: usize,
    pub cloud: Cloud,
}

impl ReconcilerModel {
    pub fn new() -> Self {
        Self {
            config: initial_config(),
            synced: initial_config(),
            pending: None,
            last: None,
            tokens: 0,
            seen: 0,
            edited: 0,
            cloud: Cloud::new(),
        }
    }

    /// Returns whether the base has the leaf and will still have it if the last operation succeeds.
    pub fn agrees_on(&self, leaf: usize) -> bool {
        let operations = self.last.iter().map(|(operation, _)| operation);
        let mut changes = operations.flat_map(Operation::changes);
        !get(&self.synced, leaf).is_null()
            && !changes
                .any(|change| change.path.to_string() == LEAVES[leaf].path && change.to.is_none())
    }

    /// Edits the spec.
    pub fn edit(&mut self, edit: impl Fn(&mut Value)) {
        edit(&mut self.config);
        self.edited = self.cloud.revision();
    }

    /// Runs the merge. The real reconciler infers from elapsed time whether a read is newer than the last edit, so the model
    /// sometimes treats a fresh read as possibly stale.
    fn merge(&self, upstream: &Value, seen: usize) -> MergeOutcome {
        let is_cautious = (seen + self.edited).is_multiple_of(3);
        merge(
            &MergeInput {
                provider: Provider::Eks,
                desired: &self.config,
                upstream,
                synced: &self.synced,
                policy: &ConflictPolicy::Hold,
                allow_last_pool: false,
                is_current: seen >= self.edited && !is_cautious,
            },
            None,
            &[],
            &[],
        )
    }

    /// Polls the pending operation and returns whether a running operation blocks the reconcile.
    fn is_blocked(&mut self) -> bool {
        if let Some(token) = self.pending {
            if self.cloud.known.get(&token) == Some(&OperationState::Running) {
                return true;
            }
            let succeeded = self.cloud.known.get(&token) == Some(&OperationState::Succeeded);
            if let Some((_, fate)) = &mut self.last {
                *fate = succeeded;
            }
            self.pending = None;
            // The reconciler reads the cloud after it polls the operation.
            self.seen = self.cloud.revision();
        }
        self.cloud.running.is_some()
    }

    fn decide(&mut self, upstream: &Value, seen: usize) -> Option<Operation> {
        self.seen = seen;
        if let Some((operation, true)) = self.last.take() {
            self.synced = apply_to_base(Provider::Eks, &self.synced, &operation);
        }
        let outcome = self.merge(upstream, seen);
        let operation = plan(Provider::Eks, upstream, &outcome)
            .operations
            .into_iter()
            .next();
        (self.config, self.synced) = (outcome.config, outcome.synced);
        let presence = match &operation {
            Some(Operation::CreatePool { .. }) => Some((true, false)),
            Some(Operation::DeletePool { .. }) => Some((false, true)),
            _ => None,
        };
        if let Some(presence) = presence {
            let sides = (pool::has(&self.config), pool::has(&self.synced));
            assert_eq!(sides, presence, "{operation:?}");
        }
        for change in operation.iter().flat_map(Operation::changes) {
            let path = change.path.to_string();
            let leaf = LEAVES.iter().position(|leaf| leaf.path == path);
            let leaf = leaf.unwrap_or_else(|| panic!("{path} was never edited"));
            assert_ne!(
                get(&self.config, leaf),
                get(&self.synced, leaf),
                "{path} is in a request although its desired value equals its base"
            );
        }
        operation
    }

    fn store_operation(&mut self, operation: &Operation) {
        self.tokens += 1;
        self.pending = Some(self.tokens);
        self.last = Some((operation.clone(), false));
    }

    fn send(&mut self, operation: Operation, seen: usize) {
        if let Some(token) = self.pending
            && !self.cloud.start(token, operation, seen)
        {
            self.pending = None;
        }
    }

    /// Runs one reconcile. A console edit may come between the read and the request.
    pub fn reconcile(&mut self, random: &mut Random) {
        if self.is_blocked() {
            return;
        }
        let (upstream, seen) = (self.cloud.upstream.clone(), self.cloud.revision());
        let Some(operation) = self.decide(&upstream, seen) else {
            return;
        };
        self.store_operation(&operation);
        let seen = if random.below(8) == 0 {
            seen.wrapping_sub(1)
        } else {
            seen
        };
        self.send(operation, seen);
    }

    /// Runs a reconcile on a stale read that is no older than the previous read. If the cloud has changed since, the request
    /// fails its precondition.
    pub fn reconcile_stale(&mut self, random: &mut Random) {
        if self.is_blocked() {
            return;
        }
        let span = self.cloud.revision() - self.seen + 1;
        let seen = self.seen + random.below(span);
        let before = self.cloud.history[seen].clone();
        if let Some(operation) = self.decide(&before, seen) {
            self.store_operation(&operation);
            self.send(operation, seen);
        }
    }

    /// Runs a reconcile that crashes after storing the operation, either before the request or before the response.
    pub fn crash(&mut self, random: &mut Random) {
        if self.is_blocked() {
            return;
        }
        let (upstream, seen) = (self.cloud.upstream.clone(), self.cloud.revision());
        if let Some(operation) = self.decide(&upstream, seen) {
            self.store_operation(&operation);
            if random.below(2) == 0 {
                self.send(operation, seen);
            }
        }
    }

    /// Reconciles until nothing is left to do.
    pub fn converge(&mut self) {
        let mut random = Random::new(1);
        for _ in 0..60 {
            self.cloud.finish(true);
            let before = (self.config.clone(), self.synced.clone(), self.tokens);
            self.reconcile(&mut random);
            if (&before.0, &before.1, before.2) == (&self.config, &self.synced, self.tokens) {
                break;
            }
        }
        assert!(!self.is_blocked(), "an operation is still running");
        let outcome = self.merge(&self.cloud.upstream, self.cloud.revision());
        let is_converged =
            outcome.pushes.is_empty() && outcome.create.is_empty() && outcome.delete.is_empty();
        assert!(is_converged, "not settled: {outcome:?}");
    }

    pub fn conflicts(&self) -> Vec<String> {
        let outcome = self.merge(&self.cloud.upstream, self.cloud.revision());
        outcome
            .conflicts
            .into_iter()
            .map(|conflict| conflict.path)
            .collect()
    }
}
