//! Holds `whenScaled: Delete` back while a move shrinks a StatefulSet, whether the manifest or the member has set it.
//!
//! Only the member knows which pods exist. The counters in the status do not show a pod that has yet to end while a lower one is missing.

use evenkeel_interpreter::builtin;
use evenkeel_shared::{
    moves::{MOVED_ANNOTATION, SCALED_FROM_ANNOTATION},
    well_known::TEMPLATE_GENERATION_ANNOTATION,
    work::Work,
};
use kube::core::Status;
use serde_json::{Value, json};

use super::claims::list;
use crate::{
    client::{ApiClient, RequestError},
    deliver::object::{
        duplicate_keys::deduplicated,
        managed_fields,
        workload::{pod_selector, when_scaled},
    },
    watcher::escape,
};

const POLICY: &str = "persistentVolumeClaimRetentionPolicy";
/// On a StatefulSet in a member: the member's own `whenScaled: Delete` is held back.
const HELD_ANNOTATION: &str = "work.evenkeel.io/claims-retained";
/// The field manager of the member's own policy. An apply would remove a field of the agent's that the manifest lacks.
const MANAGER: &str = "evenkeel-claims";

fn replicas(set: &Value) -> Option<i64> {
    set["spec"]["replicas"].as_i64()
}

fn generation(set: &Value) -> Option<i64> {
    set["metadata"]["annotations"][TEMPLATE_GENERATION_ANNOTATION]
        .as_str()?
        .parse()
        .ok()
}

/// Keeps the claims of the replicas that a move takes from `live`, by changing `sent` or the member's object at `path`. Returns
/// whether `Delete` is held back, in which case the manifest has to be applied again later.
pub(crate) async fn retain_claims(
    member: &ApiClient,
    work: &Work,
    path: &str,
    sent: &mut Value,
    live: &Value,
) -> Result<bool, RequestError> {
    if builtin::kind(live) != Some("StatefulSet") {
        return Ok(false);
    }
    let was_held = !live["metadata"]["annotations"][HELD_ANNOTATION].is_null();
    let is_members = when_scaled(live) == Some("Delete")
        && !managed_fields::owns(live, &format!("/f:spec/f:{POLICY}/f:whenScaled"));
    let deletes = when_scaled(sent).map_or(was_held || is_members, |own| own == "Delete");
    let annotation = |key: &str| work.metadata.annotations.as_ref()?.get(key);
    // A restored control plane does not know that it shrinks the copy. A rollout keeps the generation even when a user scales down.
    let is_unordered = generation(sent)
        .zip(generation(live))
        .is_some_and(|(sent, live)| sent <= live)
        && annotation(SCALED_FROM_ANNOTATION).and_then(|count| count.parse().ok())
            != replicas(live);
    let is_moved = (is_unordered || annotation(MOVED_ANNOTATION).is_some())
        && replicas(sent)
            .zip(replicas(live))
            .is_some_and(|(sent, live)| sent < live);
    let holds = deletes
        && (is_moved
            || (when_scaled(live) == Some("Retain") && has_surplus_pods(member, live).await?));
    let wanted = if holds { "Retain" } else { "Delete" };
    let mut result = None;
    if when_scaled(sent).is_some() {
        if holds {
            sent["spec"][POLICY]["whenScaled"] = wanted.into();
        }
        if is_moved && when_scaled(live) == Some("Delete") {
            result = Some(
                member
                    .dry_run_apply(path, &deduplicated(sent), true)
                    .await?,
            );
        }
    } else if deletes && (when_scaled(live) != Some(wanted) || was_held != holds) {
        let patch = json!({
            "metadata": {"annotations": {HELD_ANNOTATION: holds.then_some("true")}},
            "spec": {POLICY: {"whenScaled": wanted}},
        });
        result = Some(member.merge_as(MANAGER, path, &patch).await?);
    }
    // A webhook sets `Delete` again, so the replicas cannot leave without their claims.
    if is_moved && result.as_ref().and_then(when_scaled) == Some("Delete") {
        let why = format!(
            "the member keeps spec.{POLICY}.whenScaled at Delete, which would delete the claims of replicas that move"
        );
        return Err(RequestError::Refused(
            Status::failure(&why, "Invalid").with_code(422).boxed(),
        ));
    }
    Ok(holds)
}

/// Returns whether a StatefulSet has a pod with an ordinal beyond its replicas.
async fn has_surplus_pods(member: &ApiClient, set: &Value) -> Result<bool, RequestError> {
    let text = |field: &str| set["metadata"][field].as_str().unwrap_or_default();
    let path = format!(
        "/api/v1/namespaces/{}/pods?labelSelector={}",
        escape(text("namespace")),
        escape(&pod_selector(set).unwrap_or_default())
    );
    let end = set["spec"]["ordinals"]["start"]
        .as_i64()
        .unwrap_or(0)
        .saturating_add(replicas(set).unwrap_or(1));
    let ordinal = |pod: &Value| -> Option<i64> {
        let name = pod["metadata"]["name"].as_str()?;
        name.strip_prefix(text("name"))?
            .strip_prefix('-')?
            .parse()
            .ok()
    };
    Ok(list(member, &path)
        .await?
        .iter()
        .any(|pod| ordinal(pod) >= Some(end)))
}
