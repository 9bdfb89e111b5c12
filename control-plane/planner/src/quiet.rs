//! What cannot be corrected waits for its author. One `kubectl apply` or `kubectl delete` is many writes, and the state between two of
//! them is nothing that anybody has asked for.
//!
//! - A Job, a Pod, a claim or an immutable object would keep what its first delivery lacks, such as an override later in the file.
//! - After the deletion of a policy, the next one would take a template over, or a cluster would lose its override.

use evenkeel_interpreter::builtin;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::{input::Snapshot, objects::binding, revise::guards::applied_policies};

/// The time without a write after which a command counts as over.
const QUIET: SignedDuration = SignedDuration::from_secs(2);
/// A namespace in which the writes never stop still gets its Jobs.
pub const LONGEST_WAIT: SignedDuration = SignedDuration::from_secs(30);

/// Returns the seconds for which nothing is to be planned for a template.
pub(crate) fn remaining_seconds(snapshot: &Snapshot<'_>, now: Timestamp) -> Option<i64> {
    let writes = snapshot.recent_writes?;
    let template = snapshot
        .template
        .filter(|template| template["metadata"]["deletionTimestamp"].is_null())?;
    // The watch may not have told of the template yet.
    let created = template["metadata"]["creationTimestamp"]
        .as_str()
        .and_then(|time| time.parse().ok());
    let last_write = writes.any.max(created)?;
    // After a step of the clock, a write may lie in the future.
    let is_within =
        |time: Timestamp, span| (SignedDuration::ZERO..span).contains(&now.duration_since(time));
    if !is_within(last_write, QUIET) {
        return None;
    }
    let is_recent =
        |time: Option<Timestamp>| time.is_some_and(|time| is_within(time, LONGEST_WAIT));
    let is_first_delivery = snapshot.binding.is_none()
        && (snapshot.claim.is_some() || !snapshot.required_by.is_empty());
    let waits = if is_first_delivery {
        (snapshot.interpreter.is_job(template) || cannot_be_corrected(template))
            && is_recent(created.max(writes.policy_creation))
    } else {
        is_recent(writes.policy_deletion) && has_lost_policy(snapshot)
    };
    if !waits {
        return None;
    }
    let left = QUIET - now.duration_since(last_write);
    Some(left.as_secs() + i64::from(left.subsec_nanos() > 0))
}

fn cannot_be_corrected(template: &Value) -> bool {
    match builtin::kind(template) {
        Some("Pod" | "PersistentVolumeClaim") => true,
        Some("ConfigMap" | "Secret") => template["immutable"] == true,
        _ => false,
    }
}

/// Returns whether a template has lost its propagation policy, or an override policy that one of its Works has.
fn has_lost_policy(snapshot: &Snapshot<'_>) -> bool {
    let holder = snapshot
        .binding
        .as_ref()
        .and_then(|stored| binding::claiming_policy(stored));
    let claimant = snapshot
        .claim
        .as_ref()
        .map(|claim| (claim.namespace.as_str(), claim.name.as_str()));
    if holder.is_some() && holder != claimant {
        return true;
    }
    let mut applied = snapshot.works.values().flat_map(applied_policies);
    applied.any(|name| snapshot.overrides.iter().all(|policy| policy.name != name))
}
