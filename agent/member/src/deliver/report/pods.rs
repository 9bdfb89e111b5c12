//! Finds the pods of a workload in the member. Selectors may overlap, so it goes by their owners.

use std::collections::HashMap;

use evenkeel_interpreter::builtin;
use serde_json::Value;

use crate::{
    client::{ApiClient, RequestError},
    deliver::object::workload::{items, pod_selector},
    watcher::escape,
};

/// The most pods whose images are read.
const IMAGE_SAMPLE_SIZE: usize = 500;

fn controller_of(object: &Value) -> Option<&Value> {
    items(&object["metadata"]["ownerReferences"]).find(|owner| owner["controller"] == true)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns whether a pod that a workload selects belongs to another one. A pod without an owner is about to be adopted.
async fn is_foreign(
    member: &ApiClient,
    pod: &Value,
    workload: &Value,
) -> Result<bool, RequestError> {
    // The pods of a custom resource name it in a label, and have other owners in between.
    if builtin::kind(workload).is_none() {
        return Ok(false);
    }
    let metadata = &workload["metadata"];
    let Some(owner) = controller_of(pod).filter(|owner| owner["uid"] != metadata["uid"]) else {
        return Ok(false);
    };
    if workload["kind"] != "Deployment" || owner["kind"] != "ReplicaSet" {
        return Ok(true);
    }
    let path = format!(
        "/apis/apps/v1/namespaces/{}/replicasets/{}",
        escape(text(&metadata["namespace"])),
        escape(text(&owner["name"]))
    );
    match member.get::<Value>(&path).await {
        Ok(set) => Ok(controller_of(&set).is_some_and(|owner| owner["uid"] != metadata["uid"])),
        // A narrowed role may not read ReplicaSets. The selector is then all there is to go by.
        Err(failure) if matches!(failure.code(), Some(403 | 404)) => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// Returns the workload's own among the first pods that it selects, in one phase.
pub(super) async fn list_own(
    member: &ApiClient,
    workload: &Value,
    phase: &str,
    limit: usize,
) -> Result<Vec<Value>, RequestError> {
    let Some(selector) = pod_selector(workload) else {
        return Ok(Vec::new());
    };
    let path = format!(
        "/api/v1/namespaces/{}/pods?limit={limit}&labelSelector={}&fieldSelector=status.phase%3D{phase}",
        escape(text(&workload["metadata"]["namespace"])),
        escape(&selector)
    );
    let listed: Value = member.get(&path).await?;
    let mut foreign_owners = HashMap::new();
    let mut own = Vec::new();
    for pod in items(&listed["items"]) {
        let owner = controller_of(pod).map(|owner| text(&owner["uid"]));
        let is_of_another = match foreign_owners.get(&owner) {
            Some(known) => *known,
            None => is_foreign(member, pod, workload).await?,
        };
        foreign_owners.insert(owner, is_of_another);
        if !is_of_another {
            own.push(pod.clone());
        }
    }
    Ok(own)
}

/// Returns whether a workload has pods of an earlier pod template, and is set not to replace them.
pub(crate) fn keeps_old_pods(workload: &Value) -> bool {
    let count = |field: &str| workload["status"][field].as_i64().unwrap_or(0);
    let has_old_pods = match builtin::kind(workload) {
        Some("Deployment" | "StatefulSet") => count("updatedReplicas") < count("replicas"),
        Some("DaemonSet") => count("updatedNumberScheduled") < count("currentNumberScheduled"),
        _ => false,
    };
    let strategy = &workload["spec"]["updateStrategy"];
    has_old_pods
        && (workload["spec"]["paused"] == true
            || strategy["type"] == "OnDelete"
            || strategy["rollingUpdate"]["partition"].as_i64() > Some(0))
}

/// Returns the images that the running pods of a workload have in the containers of its pod template.
pub(crate) async fn running_images(
    member: &ApiClient,
    workload: &Value,
) -> Result<Vec<String>, RequestError> {
    let pods = list_own(member, workload, "Running", IMAGE_SAMPLE_SIZE).await?;
    let mut images = Vec::new();
    for declared in items(&workload["spec"]["template"]["spec"]["containers"]) {
        for container in pods
            .iter()
            .flat_map(|pod| items(&pod["spec"]["containers"]))
        {
            let image = text(&container["image"]).to_owned();
            if container["name"] == declared["name"] && !images.contains(&image) {
                images.push(image);
            }
        }
    }
    Ok(images)
}
