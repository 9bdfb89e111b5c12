//! The loop, with everything that it keeps between two turns.

use evenkeel_hosted::{
    merge::{Input, Outcome, merge, settle},
    operation::Operation,
    plan::plan,
};
use evenkeel_shared::hosted::{ConflictPolicy, Provider};
use serde_json::Value;

use crate::model::{
    cloud::{Cloud, Fate},
    pool,
    world::{LEAVES, Random, get, start},
};

pub struct Ours {
    pub config: Value,
    pub synced: Value,
    /// Written before the call: its token.
    pending: Option<u64>,
    /// The last operation that was written, and whether it succeeded.
    last: Option<(Operation, bool)>,
    tokens: u64,
    /// The revision of the last reading.
    seen: usize,
    /// The cloud's revision when the config was edited last.
    edited: usize,
    pub cloud: Cloud,
}

impl Ours {
    pub fn new() -> Self {
        Self {
            config: start(),
            synced: start(),
            pending: None,
            last: None,
            tokens: 0,
            seen: 0,
            edited: 0,
            cloud: Cloud::new(),
        }
    }

    /// Whether both sides agreed that the leaf is there, and will when the last operation succeeded.
    pub fn agrees_on(&self, leaf: usize) -> bool {
        let operations = self.last.iter().map(|(operation, _)| operation);
        let mut changes = operations.flat_map(Operation::changes);
        !get(&self.synced, leaf).is_null()
            && !changes
                .any(|change| change.path.to_string() == LEAVES[leaf].path && change.to.is_none())
    }

    /// An edit here.
    pub fn edit(&mut self, edit: impl Fn(&mut Value)) {
        edit(&mut self.config);
        self.edited = self.cloud.revision();
    }

    /// The loop knows by the time that passed whether a reading is from after the last edit; now and then it takes one
    /// that is for one that may not be.
    fn merge(&self, upstream: &Value, seen: usize) -> Outcome {
        let is_cautious = (seen + self.edited).is_multiple_of(3);
        merge(&Input {
            provider: Provider::Eks,
            desired: &self.config,
            upstream,
            synced: &self.synced,
            policy: &ConflictPolicy::Hold,
            allow_last_pool: false,
            is_current: seen >= self.edited && !is_cautious,
        })
    }

    /// Whether an operation of ours keeps the loop from deciding.
    fn waits(&mut self) -> bool {
        if let Some(token) = self.pending {
            if self.cloud.known.get(&token) == Some(&Fate::Running) {
                return true;
            }
            let succeeded = self.cloud.known.get(&token) == Some(&Fate::Succeeded);
            if let Some((_, fate)) = &mut self.last {
                *fate = succeeded;
            }
            self.pending = None;
            // The cloud is read after it was asked about the operation.
            self.seen = self.cloud.revision();
        }
        self.cloud.running.is_some()
    }

    fn decide(&mut self, upstream: &Value, seen: usize) -> Option<Operation> {
        self.seen = seen;
        if let Some((operation, true)) = self.last.take() {
            self.synced = settle(Provider::Eks, &self.synced, &operation);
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
            let leaf = leaf.unwrap_or_else(|| panic!("{path} is nobody's edit"));
            assert_ne!(
                get(&self.config, leaf),
                get(&self.synced, leaf),
                "{path} is in a request although d = b"
            );
        }
        operation
    }

    fn intend(&mut self, operation: &Operation) {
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

    /// A turn. Between the reading and the sending the console may edit.
    pub fn turn(&mut self, random: &mut Random) {
        if self.waits() {
            return;
        }
        let (upstream, seen) = (self.cloud.upstream.clone(), self.cloud.revision());
        let Some(operation) = self.decide(&upstream, seen) else {
            return;
        };
        self.intend(&operation);
        let seen = if random.below(8) == 0 {
            seen.wrapping_sub(1)
        } else {
            seen
        };
        self.send(operation, seen);
    }

    /// A turn whose reading is from before the latest changes, though not from before the last one that was decided upon;
    /// its request does not pass the precondition.
    pub fn stale_turn(&mut self, random: &mut Random) {
        if self.waits() {
            return;
        }
        let span = self.cloud.revision() - self.seen + 1;
        let seen = self.seen + random.below(span);
        let before = self.cloud.history[seen].clone();
        if let Some(operation) = self.decide(&before, seen) {
            self.intend(&operation);
            self.send(operation, seen);
        }
    }

    /// A turn that is cut off after the intent was written: before the call, or after it and before the answer.
    pub fn crash(&mut self, random: &mut Random) {
        if self.waits() {
            return;
        }
        let (upstream, seen) = (self.cloud.upstream.clone(), self.cloud.revision());
        if let Some(operation) = self.decide(&upstream, seen) {
            self.intend(&operation);
            if random.below(2) == 0 {
                self.send(operation, seen);
            }
        }
    }

    /// Until nothing is left to do.
    pub fn settle(&mut self) {
        let mut random = Random::new(1);
        for _ in 0..60 {
            self.cloud.finish(true);
            let before = (self.config.clone(), self.synced.clone(), self.tokens);
            self.turn(&mut random);
            if (&before.0, &before.1, before.2) == (&self.config, &self.synced, self.tokens) {
                break;
            }
        }
        assert!(!self.waits(), "something still runs");
        let outcome = self.merge(&self.cloud.upstream, self.cloud.revision());
        let is_still =
            outcome.pushes.is_empty() && outcome.create.is_empty() && outcome.delete.is_empty();
        assert!(is_still, "not settled: {outcome:?}");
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
