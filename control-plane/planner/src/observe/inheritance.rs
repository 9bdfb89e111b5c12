//! Keeps the gates of an unfinished rollout when a policy without a strategy claims its template. Otherwise, deleting a policy would
//! release a gated or rejected revision wherever a fallback policy exists.

use std::sync::Arc;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::well_known;

use crate::{
    input::Snapshot,
    memory::TrackedBinding,
    objects::binding::{self, is_placed_in},
};

fn policy_of(binding: &TrackedBinding) -> Option<&String> {
    let labels = binding.metadata.labels.as_ref()?;
    labels
        .get(well_known::POLICY_ID_LABEL)
        .or(labels.get(well_known::CLUSTER_POLICY_ID_LABEL))
}

/// Returns whether a template's rollout keeps a revision from a stage that a binding may use.
fn is_unfinished(binding: &TrackedBinding, snapshot: &Snapshot<'_>) -> bool {
    let rollout = &snapshot.rollout.own;
    let is_gated = |view: &Arc<ClusterView>| {
        let stage = rollout
            .strategy
            .as_ref()
            .map(|strategy| &strategy.stage_of(view).name);
        binding
            .spec
            .placement
            .iter()
            .any(|placement| is_placed_in(placement, view))
            && rollout
                .unapproved()
                .any(|name| stage.is_none_or(|stage| stage == name))
    };
    rollout
        .status_of(&binding.spec.resource.uid)
        .is_some_and(|status| {
            status.revision != status.stable_revision || snapshot.fleet.iter().any(is_gated)
        })
}

/// Gives `next` the strategy of the stored binding, if that belongs to another policy and its rollout is unfinished.
pub(crate) fn inherit(next: &mut TrackedBinding, snapshot: &Snapshot<'_>) {
    let Some(current) = &snapshot.binding else {
        return;
    };
    let is_of_earlier_policy =
        policy_of(next) != policy_of(current) || current.memory.inherits_strategy;
    let mut strategy = None;
    if is_of_earlier_policy
        && binding::rollout_strategy(next).is_none()
        && is_unfinished(next, snapshot)
    {
        strategy = binding::rollout_strategy(current);
    }
    next.memory.inherits_strategy = strategy.is_some();
    if let Some(strategy) = strategy {
        binding::annotate(
            next,
            binding::ROLLOUT_STRATEGY_ANNOTATION,
            Some(strategy.to_owned()),
        );
    }
}
