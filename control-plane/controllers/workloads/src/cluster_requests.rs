//! Asks an agent for a kind of report by an annotation of its Cluster. The agent watches that anyway, so an unused feature costs nothing.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_runtime::ReconcileResult;
use evenkeel_shared::well_known::CONTROL_PLANE_MANAGER;
use serde_json::{Value, json};

pub(crate) async fn set(
    client: &Client,
    clusters: &Arc<Kind>,
    cluster: &str,
    annotation: &str,
    is_wanted: bool,
) -> ReconcileResult {
    let value = if is_wanted {
        "true".into()
    } else {
        Value::Null
    };
    let patch = json!({"metadata": {"annotations": {annotation: value}}});
    match client
        .patch_merge(clusters, None, cluster, None, &patch, CONTROL_PLANE_MANAGER)
        .await
    {
        Ok(_) => ReconcileResult::Done,
        Err(error) => {
            tracing::warn!(annotation, error = %error.message, "failed to annotate a Cluster");
            ReconcileResult::Failed
        }
    }
}
