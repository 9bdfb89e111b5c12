//! Keeps a manifest from a member if only the loss of a policy has brought it about.

use std::collections::BTreeSet;

use evenkeel_render::{overrides::APPLIED_ANNOTATIONS, template::people, work};
use serde_json::Value;

use crate::{input::Snapshot, memory::TrackedWork, wait::Wait};

/// Returns why a cluster may not get its `next` Work.
pub(super) fn check(
    snapshot: &Snapshot<'_>,
    current: Option<&TrackedWork>,
    next: &TrackedWork,
) -> Result<(), Wait> {
    // An earlier release may have delivered a credential by a wildcard. Its next value must stay in the control plane.
    let is_unnamed = snapshot.claim.is_none() && snapshot.required_by.is_empty();
    if snapshot.is_credential
        && is_unnamed
        && current.is_none_or(|current| current.spec.workload != next.spec.workload)
    {
        return Err(Wait::Credential);
    }
    // A binding that has gained a user or a group loses its wildcard's claim, and edits reach the members without a policy too.
    if is_unnamed && !snapshot.restrictions.0.is_empty() && adds_people(current, next) {
        return Err(Wait::People);
    }
    match current.and_then(|current| lost_override(snapshot, current, next)) {
        Some(name) => Err(Wait::LostOverride(name)),
        None => Ok(()),
    }
}

fn adds_people(current: Option<&TrackedWork>, next: &TrackedWork) -> bool {
    let manifests = current
        .iter()
        .flat_map(|work| &work.spec.workload.manifests);
    let bound: Vec<_> = manifests.flat_map(people).collect();
    let mut wanted = next.spec.workload.manifests.iter().flat_map(people);
    wanted.any(|subject| !bound.contains(&subject))
}

/// Returns an override policy that a Work would lose while its own policy is gone too, or one that this depends on. Deleting a folder
/// of policies by mistake would otherwise give every cluster the template's bare values.
fn lost_override(
    snapshot: &Snapshot<'_>,
    current: &TrackedWork,
    next: &TrackedWork,
) -> Option<String> {
    let had_policy = snapshot
        .binding
        .as_ref()
        .is_some_and(|binding| binding.spec.placement.is_some());
    let is_unclaimed = had_policy && snapshot.claim.is_none();
    if !is_unclaimed && snapshot.missing_overrides.is_empty() {
        return None;
    }
    let kept = applied_policies(next);
    applied_policies(current).into_iter().find(|name| {
        !kept.contains(name) && (is_unclaimed || snapshot.missing_overrides.contains(name))
    })
}

pub(crate) fn applied_policies(work: &TrackedWork) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for text in APPLIED_ANNOTATIONS
        .iter()
        .filter_map(|key| work::annotation(work, key))
    {
        let applied: Value = serde_json::from_str(text).unwrap_or_default();
        let items = applied["appliedItems"].as_array().into_iter().flatten();
        names.extend(
            items
                .filter_map(|item| item["policyName"].as_str())
                .map(str::to_owned),
        );
    }
    names
}
