//! Reads and sets the replica count of a workload, and reads the requirements of one replica.

use evenkeel_shared::binding::{NodeClaim, ReplicaRequirements};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::resources::pod_resources;

/// Reads a count as a member does, which takes `3.0` for 3.
pub(crate) fn count(value: &Value) -> Option<i32> {
    let number = value.as_f64().filter(|number| number.fract() == 0.0)?;
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    Some(number as i32)
}

/// Reads a count that a member defaults to 1. An override may have removed it.
pub(crate) fn count_or_one(value: &Value) -> i32 {
    count(value).unwrap_or(1)
}

/// Returns the desired replicas of a workload, or `None` for a kind without replicas. For a Job this is `parallelism`, capped
/// at `completions`.
pub fn replicas(object: &Value) -> Option<i32> {
    let number = |pointer: &str| object.pointer(pointer).and_then(count);
    match super::kind(object)? {
        "Deployment" | "StatefulSet" | "ReplicaSet" => Some(number("/spec/replicas").unwrap_or(0)),
        "Job" => {
            let parallelism = number("/spec/parallelism").unwrap_or(0);
            Some(number("/spec/completions").map_or(parallelism, |all| all.min(parallelism)))
        }
        "Pod" => Some(1),
        _ => None,
    }
}

/// Returns the pod template of a workload, or the Pod itself, or `None` for a kind that is not divided.
pub(crate) fn pod_template(object: &Value) -> Option<&Value> {
    match super::kind(object)? {
        "Deployment" | "StatefulSet" | "ReplicaSet" | "Job" => object.pointer("/spec/template"),
        "Pod" => Some(object),
        _ => None,
    }
}

/// Returns the resource requests, node constraints and tolerations of one replica, or `None` if it has none.
pub(crate) fn pod_requirements(pod_template: &Value) -> Option<ReplicaRequirements> {
    let spec = &pod_template["spec"];
    let claim = NodeClaim {
        hard_node_affinity: read(
            spec.pointer("/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution"),
        ),
        node_selector: read(spec.get("nodeSelector")).unwrap_or_default(),
        tolerations: read(spec.get("tolerations")).unwrap_or_default(),
    };
    let requirements = ReplicaRequirements {
        node_claim: (claim != NodeClaim::default()).then_some(claim),
        resource_request: pod_resources(spec).requests,
        ..ReplicaRequirements::default()
    };
    (requirements != ReplicaRequirements::default()).then_some(requirements)
}

/// Decodes an optional field. Errors are ignored, because admission has rejected invalid values.
fn read<T: DeserializeOwned>(value: Option<&Value>) -> Option<T> {
    value.and_then(|value| serde_json::from_value(value.clone()).ok())
}

/// Sets the replica count of a manifest. A manifest without that field, or of a kind without replicas, is not changed.
pub(crate) fn set_replicas(object: &mut Value, replicas: i32) {
    // A whole Job keeps a `parallelism` above its `completions`.
    if self::replicas(object) == Some(replicas) {
        return;
    }
    let field = match super::kind(object) {
        Some("Deployment" | "StatefulSet" | "ReplicaSet") => "/spec/replicas",
        Some("Job") => "/spec/parallelism",
        _ => return,
    };
    if let Some(number) = object
        .pointer_mut(field)
        .filter(|number| count(number).is_some())
    {
        *number = replicas.into();
    }
}

/// Sets the `completions` of a Job's manifest.
pub fn set_completions(object: &mut Value, completions: i64) {
    if let Some(number) = object.pointer_mut("/spec/completions") {
        *number = completions.into();
    }
}
