//! Sets fields on the member's own ServiceAccount `default`, and takes them back. The account stays the member's.

use serde_json::{Value, json};

use super::rest::apply_shared;
use crate::client::{ApiClient, RequestError};

/// The pull secrets that the agent has added, as JSON. The list is atomic, so managedFields cannot tell them from the member's.
const ADDED_ANNOTATION: &str = "work.evenkeel.io/added-pull-secrets";

fn pull_secrets(account: &Value) -> Vec<Value> {
    let listed = account["imagePullSecrets"].as_array();
    listed.cloned().unwrap_or_default()
}

/// Returns the merge patch that gives an account the `wanted` pull secrets beside its own, unless it has them.
fn pull_secrets_patch(wanted: &[Value], live: &Value) -> Option<Value> {
    let recorded = live["metadata"]["annotations"][ADDED_ANNOTATION].as_str();
    let earlier: Vec<Value> = serde_json::from_str(recorded.unwrap_or("[]")).unwrap_or_default();
    let mut all = pull_secrets(live);
    all.retain(|secret| !earlier.contains(secret));
    let mut added = wanted.to_vec();
    added.retain(|secret| !all.contains(secret));
    all.extend(added.iter().cloned());
    if added == earlier && all.len() == pull_secrets(live).len() {
        return None;
    }
    let mut record = Value::Null;
    if !added.is_empty() {
        record = json!(added).to_string().into();
    }
    let metadata = json!({
        "resourceVersion": live["metadata"]["resourceVersion"],
        "annotations": {ADDED_ANNOTATION: record},
    });
    Some(json!({"metadata": metadata, "imagePullSecrets": all}))
}

/// Applies a manifest as `manager`, and returns the account. The member keeps a value of its own, and the error then names it.
pub(crate) async fn apply(
    member: &ApiClient,
    manager: &str,
    path: &str,
    manifest: &Value,
) -> Result<Value, RequestError> {
    let mut rest = manifest.clone();
    if let Some(fields) = rest.as_object_mut() {
        fields.remove("imagePullSecrets");
    }
    let live = apply_shared(member, manager, path, &rest).await?;
    match pull_secrets_patch(&pull_secrets(manifest), &live) {
        Some(patch) => member.merge_as(manager, path, &patch).await,
        None => Ok(live),
    }
}

/// Removes all that `manager` has set.
pub(crate) async fn withdraw(
    member: &ApiClient,
    manager: &str,
    path: &str,
    live: &Value,
) -> Result<(), RequestError> {
    let metadata =
        json!({"name": live["metadata"]["name"], "namespace": live["metadata"]["namespace"]});
    let blank = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata});
    apply(member, manager, path, &blank).await.map(drop)
}
