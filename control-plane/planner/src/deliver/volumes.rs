//! Only a user's deletion or scale-down deletes data. A move leaves it in the member, because nothing has copied it.
//!
//! | Claims | Rule | What the Work tells the agent |
//! |---|---|---|
//! | that are templates themselves | [`outlives_work`] | `preserveResourcesOnDeletion` |
//! | that a workload owns | [`goes_with_claims`] | to detach them first, unless it says `WithClaims` |
//! | of the replicas that a StatefulSet hands over | [`retain_claims`] | `whenScaled: Retain` |

use evenkeel_interpreter::builtin;
use evenkeel_render::{template::is_volume, work};
use evenkeel_shared::{
    binding::ResourceBindingSpec,
    delivery::Authorship,
    moves::{MOVED_ANNOTATION, SCALED_FROM_ANNOTATION},
    well_known::{CONFLICT_OVERWRITE, CONFLICT_RESOLUTION_ANNOTATION},
};
use serde_json::Value;

use crate::memory::TrackedWork;

const WHEN_SCALED: &str = "/spec/persistentVolumeClaimRetentionPolicy/whenScaled";
/// The most replicas whose claims an event counts.
const MAX_COUNTED_REPLICAS: usize = 10_000;

/// The claims that stay in a cluster although their replicas move.
pub struct Detached {
    pub cluster: String,
    pub claims: Vec<String>,
}

/// Returns whether the object of a binding is a claim or a volume that stays in the member when its Work goes.
pub(super) fn outlives_work(spec: &ResourceBindingSpec, is_template_deleted: bool) -> bool {
    is_volume(&spec.resource.api_version, &spec.resource.kind) && !is_template_deleted
}

/// Returns whether the deletion of an object takes what it owns with it. A finalizer may delete data too.
pub(super) fn goes_with_claims(work: &TrackedWork, is_template_deleted: bool) -> bool {
    let Some(manifest) = work.spec.workload.manifests.first() else {
        return false;
    };
    let may_own_claims = matches!(builtin::kind(manifest), None | Some("StatefulSet"));
    let has_finalizers = !Authorship::of(manifest).finalizers.is_empty();
    is_template_deleted && (may_own_claims || has_finalizers)
}

/// Returns whether scaling a template down may delete claims in some cluster.
pub(crate) fn may_delete_claims<T>(template: &Value, overrides: &[T]) -> bool {
    template
        .pointer(WHEN_SCALED)
        .is_some_and(|policy| policy == "Delete" || !overrides.is_empty())
}

/// Returns the replicas that a template with `total` of them has lost since the Work of a StatefulSet was written.
fn ordered(work: &TrackedWork, total: i32) -> i64 {
    let earlier = work.memory.template_replicas.unwrap_or(total);
    i64::from(earlier) - i64::from(total)
}

/// Records the template's replicas in the Work of a StatefulSet, and whether the agent is to keep the claims of a shrink.
fn mark(work: &mut TrackedWork, total: i32, is_moved: bool, scaled_from: Option<String>) {
    if work.spec.workload.manifests.first().and_then(builtin::kind) == Some("StatefulSet") {
        work.memory.template_replicas = Some(total);
        work::annotate(work, SCALED_FROM_ANNOTATION, scaled_from);
        work::annotate(work, MOVED_ANNOTATION, is_moved.then(|| "true".to_owned()));
    }
}

/// Marks the first Work of a divided StatefulSet, because it may adopt an object that has more replicas. For Karmada's agent, which
/// ignores the mark, a takeover also gets `whenScaled: Retain`.
pub(super) fn retain_claims_of_takeover(first: &mut TrackedWork, total: i32) {
    let is_part = work::replicas(first) < Some(total.into());
    mark(first, total, is_part, None);
    if is_part
        && let Some(manifest) = first.spec.workload.manifests.first_mut()
        && manifest["metadata"]["annotations"][CONFLICT_RESOLUTION_ANNOTATION] == CONFLICT_OVERWRITE
        && let Some(policy) = manifest.pointer_mut(WHEN_SCALED)
    {
        *policy = "Retain".into();
    }
}

/// Replaces `whenScaled: Delete` with `Retain` while a move shrinks a StatefulSet, and returns the claims.
/// `may_be_move` is asked about a shrink that the two Works do not show to be one. Only a user's scale-down deletes claims.
pub(super) fn retain_claims(
    next: &mut TrackedWork,
    current: &TrackedWork,
    cluster: &str,
    total: i32,
    may_be_move: impl FnOnce() -> bool,
) -> Option<Detached> {
    let policy = |work: &TrackedWork| {
        work.spec
            .workload
            .manifests
            .first()?
            .pointer(WHEN_SCALED)
            .cloned()
    };
    let before = work::replicas(current)?;
    let after = work::replicas(next)?;
    let is_moved = after < before
        && (before - after > ordered(current, total)
            || current.memory.handover_since.is_some()
            || may_be_move());
    let stays_marked = work::annotation(current, MOVED_ANNOTATION).is_some()
        && (after == before || !current.is_applied());
    let scaled_from = if after == before {
        work::annotation(current, SCALED_FROM_ANNOTATION).cloned()
    } else {
        (after < before && !is_moved).then(|| before.to_string())
    };
    mark(next, total, is_moved || stays_marked, scaled_from);
    if policy(next)? != "Delete" {
        return None;
    }
    let reported = current
        .status
        .as_ref()
        .and_then(|status| status.manifest_statuses.first()?.status.as_ref());
    // A pod that is not Ready keeps the controller from creating the next one, so the count may include one that has yet to end.
    let has_surplus_pods = !current.is_applied()
        || reported.is_some_and(|status| {
            let count = |field: &str| status[field].as_i64().unwrap_or(0);
            count("replicas") > after.min(count("readyReplicas"))
                || count("observedGeneration") < count("generation")
        });
    let is_shrinking = has_surplus_pods && policy(current).is_some_and(|policy| policy == "Retain");
    if !is_moved && !is_shrinking {
        return None;
    }
    let manifest = next.spec.workload.manifests.first_mut()?;
    *manifest.pointer_mut(WHEN_SCALED)? = "Retain".into();
    let name = |object: &Value| {
        object["metadata"]["name"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    let set = name(manifest);
    let first = manifest["spec"]["ordinals"]["start"].as_i64().unwrap_or(0);
    if !is_moved {
        return None;
    }
    let templates = manifest["spec"]["volumeClaimTemplates"].as_array()?;
    let claims = (after..before)
        .take(MAX_COUNTED_REPLICAS)
        .flat_map(|index| {
            templates
                .iter()
                .map(move |template| (name(template), first.saturating_add(index)))
        });
    Some(Detached {
        cluster: cluster.to_owned(),
        claims: claims
            .map(|(template, ordinal)| format!("{template}-{set}-{ordinal}"))
            .collect(),
    })
}
