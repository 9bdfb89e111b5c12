//! A model cloud with asynchronous operations. It runs one at a time, identifies it by its token, and rejects a request that
//! was planned from an outdated revision.

use std::collections::BTreeMap;

use evenkeel_hosted::operation::Operation;
use serde_json::Value;

use crate::model::{
    pool,
    world::{LEAVES, initial_config, set},
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum OperationState {
    Running,
    Succeeded,
    Failed,
}

pub struct Cloud {
    pub upstream: Value,
    /// The upstream config at each revision, for stale reads.
    pub history: Vec<Value>,
    pub running: Option<(u64, Operation)>,
    pub known: BTreeMap<u64, OperationState>,
    pub requests: usize,
}

impl Cloud {
    pub fn new() -> Self {
        Self {
            upstream: initial_config(),
            history: vec![initial_config()],
            running: None,
            known: BTreeMap::new(),
            requests: 0,
        }
    }

    pub fn edit(&mut self, edit: impl Fn(&mut Value)) {
        edit(&mut self.upstream);
        self.history.push(self.upstream.clone());
    }

    pub fn revision(&self) -> usize {
        self.history.len() - 1
    }

    /// Starts an operation. Returns false if the precondition fails or another operation is running.
    pub fn start(&mut self, token: u64, operation: Operation, seen: usize) -> bool {
        let is_new = !self.known.contains_key(&token);
        assert!(is_new, "token {token} was sent twice");
        if self.running.is_some() || seen != self.revision() {
            return false;
        }
        self.requests += 1;
        self.known.insert(token, OperationState::Running);
        self.running = Some((token, operation));
        true
    }

    /// Ends the running operation.
    pub fn finish(&mut self, succeeds: bool) {
        let Some((token, operation)) = self.running.take() else {
            return;
        };
        if !succeeds {
            self.known.insert(token, OperationState::Failed);
            return;
        }
        match &operation {
            Operation::CreatePool { config, .. } => self.edit(|upstream| {
                let groups = upstream["nodeGroups"].as_array_mut().expect("groups");
                groups.push(config.clone());
            }),
            Operation::DeletePool { name } => self.edit(|upstream| pool::remove(upstream, name)),
            _ => {}
        }
        for change in operation.changes() {
            let path = change.path.to_string();
            let leaf = LEAVES.iter().position(|leaf| leaf.path == path);
            let leaf = leaf.unwrap_or_else(|| panic!("{path} was never edited"));
            let to = change.to.as_ref().unwrap_or(&Value::Null);
            self.edit(|upstream| set(upstream, leaf, to));
        }
        self.known.insert(token, OperationState::Succeeded);
    }
}
