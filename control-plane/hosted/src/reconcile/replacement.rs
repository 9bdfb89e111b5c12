//! Keeps nodes that work until their replacement does.
//!
//! A pool is neither deleted nor shrunk while another pool of the spec is missing, has failed or has yet to grow. If that is not going
//! to end by itself, the removal is held. A user may confirm it, for example to free a quota.

use std::collections::BTreeSet;

use evenkeel_shared::hosted::intent::HeldOperation;
use serde_json::Value;

use super::state::State;
use crate::{
    capacity::{Resize, pools, resize},
    change::{Path, PathSegment},
    intent,
    merge::{MergeOutcome, Push},
    operation::Operation,
    plan,
    risk::Risk,
};

/// Begins the ID of a removal that waits for a replacement. A confirmation that was given for another reason does not release it.
const ID_PREFIX: &str = "early-";

pub(super) fn is_about_replacement(held: &HeldOperation) -> bool {
    held.id.starts_with(ID_PREFIX)
}

/// Returns the operation that would send only one change of a pool.
fn operation_of(Push { change, call, .. }: &Push) -> Option<Operation> {
    let Some(PathSegment::Key(name)) = change.path.0.get(1) else {
        return None;
    };
    Some(Operation::UpdatePool {
        name: name.clone(),
        call: (*call).to_owned(),
        changes: vec![change.clone()],
    })
}

impl State {
    /// Returns the pools of the spec that are missing, have failed or have yet to grow.
    pub(crate) fn awaited_pools(
        &self,
        upstream: &Value,
        outcome: &MergeOutcome,
    ) -> BTreeSet<String> {
        let provider = self.provider;
        let works = |name: &String| {
            !self.failed_pools.contains(name)
                && pools(provider, upstream).any(|pool| pool.0 == name)
        };
        let growing = (outcome.pushes.iter().filter_map(operation_of))
            .filter(|operation| resize(provider, upstream, operation) == Some(Resize::Grows))
            .filter_map(|operation| operation.pool().map(str::to_owned));
        let is_growth_disputed = |name: &String| {
            outcome.conflicts.iter().any(|conflict| {
                let field = conflict
                    .path
                    .strip_prefix(&format!("{}[{name}].", provider.pools_field()));
                let [desired, upstream, synced] =
                    [&conflict.desired, &conflict.upstream, &conflict.synced]
                        .map(|value| value.as_ref().and_then(Value::as_u64));
                matches!(field, Some("desiredSize" | "count" | "initialNodeCount"))
                    && desired > upstream.max(synced)
                    && upstream != synced
            })
        };
        (pools(provider, &outcome.config).map(|(name, _)| name.to_owned()))
            .filter(|name| !works(name) || is_growth_disputed(name))
            .chain(growing)
            .collect()
    }

    /// Takes the removals that have to wait out of `outcome`. `earlier` are the operations that were held before.
    pub(crate) fn await_replacements(
        &mut self,
        upstream: &Value,
        outcome: &mut MergeOutcome,
        earlier: &[HeldOperation],
        token: &str,
    ) {
        let (provider, awaited) = (self.provider, self.awaited_pools(upstream, outcome));
        if awaited.is_empty() {
            return;
        }
        let is_removal =
            |one: &Operation| matches!(resize(provider, upstream, one), Some(Resize::Shrinks(_)));
        let mut others = plan::plan(provider, upstream, outcome).operations;
        others.retain(|operation| !is_removal(operation));
        let is_stuck = others.is_empty()
            || others.iter().any(|operation| self.has_failed(operation))
            || self.failed_pools.iter().any(|name| awaited.contains(name));
        let drifts = &mut outcome.drift;
        let mut may_run = |operation: &Operation, path: String, desired: Option<Value>| {
            let awaited =
                (awaited.iter().map(String::as_str)).filter(|name| operation.pool() != Some(name));
            let awaited = awaited.collect::<Vec<_>>().join(", ");
            if awaited.is_empty() || !is_removal(operation) {
                return true;
            }
            let reason = format!("the pool {awaited} is not ready to take over");
            for drift in drifts.iter_mut().filter(|drift| drift.path == path) {
                drift.reason = format!("waits, because {reason}");
            }
            if !is_stuck {
                return false;
            }
            let known = (earlier.iter()).find(|held| held.path == path && held.desired == desired);
            let new_id = || format!("{ID_PREFIX}{}", intent::new_id(&path, token));
            let id = known.map_or_else(new_id, |held| held.id.clone());
            let confirmed = intent::is_confirmed(&self.object, &id);
            let effect = if desired.is_some() {
                "remove nodes"
            } else {
                "delete the pool with its nodes"
            };
            self.status.held_operations.push(HeldOperation {
                id,
                path,
                desired,
                risk: Risk::Disruptive.to_string(),
                effect: effect.to_owned(),
                reason,
                confirmed,
            });
            confirmed
        };
        outcome.pushes.retain(|push| {
            let (path, to) = (push.change.path.to_string(), push.change.to.clone());
            operation_of(push).is_none_or(|operation| may_run(&operation, path, to))
        });
        outcome.delete.retain(|name| {
            let path = Path::default().field(provider.pools_field()).key(name);
            may_run(
                &Operation::DeletePool { name: name.clone() },
                path.to_string(),
                None,
            )
        });
    }
}
