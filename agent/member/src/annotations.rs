//! Reads and writes the annotations through which an agent reports on its Cluster.

use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;

use crate::{client::ApiClient, status::watchers::ClusterState};

const WRITE_RETRY: Duration = Duration::from_secs(10);

pub fn read(state: &ClusterState, key: &str) -> String {
    let annotations = state.cluster.metadata.annotations.as_ref();
    annotations
        .and_then(|all| all.get(key))
        .cloned()
        .unwrap_or_default()
}

/// Writes an annotation unless the Cluster has it, and tries again after an error that may pass. An empty text removes it.
pub async fn write(
    control: &ApiClient,
    cluster: &watch::Receiver<ClusterState>,
    key: &str,
    text: &str,
) {
    let path = format!(
        "/apis/cluster.karmada.io/v1alpha1/clusters/{}",
        cluster.borrow().cluster.name()
    );
    let value = if text.is_empty() { None } else { Some(text) };
    let patch = json!({"metadata": {"annotations": {key: value}}});
    while read(&cluster.borrow(), key) != text {
        let Err(error) = control.update(&path, &patch).await else {
            break;
        };
        tracing::debug!(%error, annotation = key, "failed to annotate the Cluster");
        if !error.is_passing() && !error.is_conflict() {
            // The earlier report would be believed, and a missing one is shown as such.
            let withdrawal = json!({"metadata": {"annotations": {key: null}}});
            if !read(&cluster.borrow(), key).is_empty() {
                drop(control.update(&path, &withdrawal).await);
            }
            break;
        }
        tokio::time::sleep(WRITE_RETRY).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::fake::{FakeApiServer, MAX_ANNOTATION_BYTES};

    #[tokio::test]
    async fn a_report_that_is_refused_takes_the_earlier_one_back() {
        const PATH: &str = "/apis/cluster.karmada.io/v1alpha1/clusters/m1";
        let control = FakeApiServer::default();
        let object = json!({"apiVersion": "cluster.karmada.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "m1", "annotations": {"report": "old"}}});
        control.put(PATH, object.clone());
        let (_sender, cluster) = watch::channel(ClusterState {
            cluster: Arc::new(serde_json::from_value(object).unwrap()),
            removed: false,
        });
        write(
            &control.client(),
            &cluster,
            "report",
            &"x".repeat(MAX_ANNOTATION_BYTES),
        )
        .await;
        assert!(control.get(PATH).unwrap()["metadata"]["annotations"]["report"].is_null());
    }
}
