//! Finds the pods that have outlived their workload.
//!
//! A deletion in the foreground waits only for the pods of that one object. Those of an earlier object of the same name are still ending
//! if someone has deleted it in the background.

use evenkeel_interpreter::builtin;
use serde_json::Value;

use super::claims::list;
use crate::{
    client::{ApiClient, RequestError},
    deliver::object::{manifest::ObjectKey, workload::pod_selector},
    watcher::escape,
};

/// Says what to wait for, if a built-in workload that does not exist has a pod that has not ended.
pub(crate) async fn awaited_pod(
    member: &ApiClient,
    key: &ObjectKey,
    manifest: &Value,
) -> Result<Option<String>, RequestError> {
    let selector = match builtin::kind(manifest) {
        Some(
            "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet" | "ReplicationController",
        ) => pod_selector(manifest),
        // The member generates the selector of a Job.
        _ if builtin::batch_job::is_one(manifest) => {
            pod_selector(manifest).or_else(|| Some(format!("job-name={}", key.name)))
        }
        _ => None,
    };
    let Some(selector) = selector else {
        return Ok(None);
    };
    let namespace = escape(&key.namespace);
    let selector = escape(&selector);
    let path = format!("/api/v1/namespaces/{namespace}/pods?labelSelector={selector}");
    let pods = list(member, &path).await?;
    let survivor = pods.iter().find(|pod| {
        let phase = pod["status"]["phase"].as_str();
        !matches!(phase, Some("Succeeded" | "Failed")) && is_owned_by(pod, key)
    });
    Ok(survivor.map(|pod| describe(&pod["metadata"])))
}

fn describe(metadata: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let pod = text(&metadata["name"]);
    let owner = &metadata["ownerReferences"][0];
    if metadata["deletionTimestamp"].is_null() && owner["kind"] == "ReplicaSet" {
        // An orphaned ReplicaSet would replace the pod.
        let set = text(&owner["name"]);
        return format!("someone to delete its ReplicaSet {set}, which runs the pod {pod}");
    }
    format!("its pod {pod} to end")
}

/// Returns whether a workload of this kind and name has created a pod. The selector alone may match those of other workloads.
fn is_owned_by(pod: &Value, key: &ObjectKey) -> bool {
    let metadata = &pod["metadata"];
    let hash = metadata["labels"]["pod-template-hash"].as_str();
    let replica_set = if key.kind == "Deployment" {
        hash.map(|hash| format!("{}-{hash}", key.name))
    } else {
        None
    };
    metadata["ownerReferences"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|owner| {
            (owner["kind"] == *key.kind && owner["name"] == *key.name)
                || (owner["kind"] == "ReplicaSet"
                    && replica_set
                        .as_ref()
                        .is_some_and(|name| owner["name"] == **name))
        })
}
