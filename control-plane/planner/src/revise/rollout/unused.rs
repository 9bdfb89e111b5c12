//! Deletes the StagedRollouts and the RolloutSnapshots that are no longer in use.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::tombstone;
use crate::{
    input::{Snapshot, rollouts::strategy_name},
    memory::TrackedBinding,
    output::{Action, Plan, PlannedAction, step},
};

/// Returns the deletion of a StagedRollout that is no longer needed, or of the RolloutSnapshots that it does not refer to.
/// `planned` are the other steps of the plan.
pub(crate) fn clean_up(snapshot: &Snapshot<'_>, planned: &[PlannedAction], now: Timestamp) -> Plan {
    let own = &snapshot.rollout.own;
    let mut plan = Plan::default();
    if planned
        .iter()
        .any(|step| matches!(step.action, Action::WriteRollout { .. }))
    {
        return plan;
    }
    if let Some(stored) = &own.stored {
        let is_own = snapshot.template.is_some_and(|template| {
            template["metadata"]["uid"] == stored.spec.resource.uid.as_str()
        });
        // A binding that was deleted comes back while a policy claims the template, and must find its revisions.
        let is_wanted = snapshot
            .claim
            .as_ref()
            .is_some_and(|claim| claim.rollout_strategy().is_some())
            || snapshot.binding.as_ref().and_then(strategy_name).is_some();
        if !is_own {
            plan = tombstone::plan(stored, now);
        } else if !is_wanted {
            plan.steps
                .push(step(Action::DeleteRollout, "the template has no strategy"));
        }
        if !plan.steps.is_empty() {
            return plan;
        }
    }
    let is_limited = |binding: &&TrackedBinding| {
        snapshot.template.is_some()
            && !snapshot.quotas.quotas.is_empty()
            && strategy_name(binding).is_none()
    };
    let granted = snapshot
        .binding
        .as_ref()
        .filter(is_limited)
        .and_then(|binding| own.granted(&binding.spec.resource.uid));
    let revisions = own
        .stored
        .iter()
        .flat_map(|stored| &stored.status)
        .flat_map(|status| &status.revisions);
    let used: BTreeSet<_> = revisions
        .flat_map(|revision| &revision.objects)
        .map(|object| &object.snapshot)
        .chain(granted.map(|(name, _)| name))
        .collect();
    let unused = own
        .snapshots
        .keys()
        .filter(|name| !used.contains(name) && !own.memory().rolled_back_contents.contains(name));
    plan.steps.extend(
        unused.map(|name| step(Action::DeleteSnapshot(name.clone()), "no revision uses it")),
    );
    plan
}
