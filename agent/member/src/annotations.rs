//! Reads and writes the annotations through which an agent reports on its Cluster.

use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;

use crate::{client::ApiClient, status::watchers::ClusterState};

const WRITE_RETRY: Duration = Duration::from_secs(10);

pub(crate) fn read(state: &ClusterState, key: &str) -> String {
    let annotations = state.cluster.metadata.annotations.as_ref();
    annotations
        .and_then(|all| all.get(key))
        .cloned()
        .unwrap_or_default()
}

/// Writes an annotation unless the Cluster has it, and tries again after an error that may pass.
pub(crate) async fn write(
    control: &ApiClient,
    cluster: &watch::Receiver<ClusterState>,
    key: &str,
    text: &str,
) {
    let path = format!(
        "/apis/cluster.karmada.io/v1alpha1/clusters/{}",
        cluster.borrow().cluster.name()
    );
    let patch = json!({"metadata": {"annotations": {key: text}}});
    while read(&cluster.borrow(), key) != text {
        let Err(error) = control
            .merge::<_, serde::de::IgnoredAny>(&path, &patch)
            .await
        else {
            break;
        };
        tracing::debug!(%error, annotation = key, "failed to annotate the Cluster");
        if !error.is_passing() && !error.is_conflict() {
            break;
        }
        tokio::time::sleep(WRITE_RETRY).await;
    }
}
