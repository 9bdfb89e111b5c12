//! Holds the workloads of a restricted namespace while the member would admit pods that its restriction forbids.

use evenkeel_shared::restriction::{CONFINED_ANNOTATION, POD_SECURITY_LABEL, strictness};
use kube::core::Status;
use serde_json::Value;

use crate::client::{ApiClient, RequestError};

fn level(namespace: &Value) -> &str {
    namespace["metadata"]["labels"][POD_SECURITY_LABEL]
        .as_str()
        .unwrap_or_default()
}

/// Returns the level that the manifest of a Namespace insists on.
pub(crate) fn required_level(manifest: &Value) -> Option<&str> {
    if manifest["metadata"]["annotations"][CONFINED_ANNOTATION].is_null() {
        return None;
    }
    Some(level(manifest))
}

/// Returns a manifest without its required level if the member has a stricter one. That is no conflict.
pub(crate) fn without_weaker_level(manifest: &Value, live: Option<&Value>) -> Value {
    let mut manifest = manifest.clone();
    if let Some((required, live)) = required_level(&manifest).zip(live)
        && strictness(level(live)) > strictness(required)
        && let Some(labels) = manifest["metadata"]["labels"].as_object_mut()
    {
        labels.remove(POD_SECURITY_LABEL);
    }
    manifest
}

/// Fails like a rejected write if a namespace is weaker than `required`. It is read each time, because one that the member already had is
/// not watched.
pub(crate) async fn check(
    member: &ApiClient,
    namespace: &str,
    required: &str,
) -> Result<(), RequestError> {
    let live: Value = member
        .get(&format!("/api/v1/namespaces/{namespace}"))
        .await?;
    let found = level(&live);
    if strictness(found) >= strictness(required) {
        return Ok(());
    }
    let message = format!(
        "held, because a PlacementRestriction asks for Pod Security {required}, and the member's Namespace {namespace} has the label {POD_SECURITY_LABEL}={found:?}; change that label"
    );
    let status = Status::failure(&message, "Forbidden").with_code(403);
    Err(RequestError::Refused(Box::new(status)))
}
