//! The health of Kubernetes' kinds, and of the workloads of Argo Rollouts and Kruise.

use serde_json::Value;

use crate::conventions::health::is_outdated;

fn number(object: &Value, pointer: &str) -> i64 {
    object
        .pointer(pointer)
        .and_then(Value::as_i64)
        .unwrap_or_default()
}

/// Returns whether the object's controller has observed the latest generation.
fn is_observed(object: &Value) -> bool {
    number(object, "/status/observedGeneration") == number(object, "/metadata/generation")
}

/// Returns whether a load balancer has an IP address or a hostname.
fn has_address(object: &Value) -> bool {
    let entries = object
        .pointer("/status/loadBalancer/ingress")
        .and_then(Value::as_array);
    entries.into_iter().flatten().any(|entry| {
        let is_set = |name: &str| entry[name].as_str().is_some_and(|text| !text.is_empty());
        is_set("ip") || is_set("hostname")
    })
}

/// Returns whether an object is healthy, or `None` if its kind has no rule.
pub(crate) fn is_healthy(object: &Value) -> Option<bool> {
    let updated = || number(object, "/status/updatedReplicas");
    let desired_replicas = || number(object, "/spec/replicas");
    let available = || number(object, "/status/availableReplicas");
    let phase = || object.pointer("/status/phase").and_then(Value::as_str);
    let on_delete = || object["spec"]["updateStrategy"]["type"] == "OnDelete";
    Some(
        match (object["apiVersion"].as_str()?, object["kind"].as_str()?) {
            // The rules of workloads follow `kubectl rollout status`.
            ("apps/v1", "Deployment") => {
                is_observed(object)
                    && updated() >= desired_replicas()
                    && number(object, "/status/replicas") <= updated()
                    && available() >= updated()
                    && condition_status(object, "Progressing") != Some("False")
            }
            ("apps/v1", "StatefulSet") => {
                let partition = number(object, "/spec/updateStrategy/rollingUpdate/partition");
                is_observed(object)
                    && (on_delete() || updated() >= desired_replicas() - partition)
                    && available() >= desired_replicas().max(updated())
            }
            ("apps/v1", "ReplicaSet") | ("v1", "ReplicationController") => {
                is_observed(object) && available() >= desired_replicas()
            }
            ("apps/v1", "DaemonSet") => {
                let updated = number(object, "/status/updatedNumberScheduled");
                let desired = number(object, "/status/desiredNumberScheduled");
                is_observed(object)
                    && (on_delete() || updated >= desired)
                    && number(object, "/status/numberAvailable") >= desired.max(updated)
            }
            ("v1", "Service") => {
                object.pointer("/spec/type").and_then(Value::as_str) != Some("LoadBalancer")
                    || has_address(object)
            }
            ("networking.k8s.io/v1", "Ingress") => has_address(object),
            ("v1", "PersistentVolumeClaim") => phase() == Some("Bound"),
            ("v1", "Pod") => match phase() {
                Some("Succeeded") => true,
                Some("Running") => condition_status(object, "Ready") == Some("True"),
                _ => false,
            },
            ("apiextensions.k8s.io/v1", "CustomResourceDefinition") => {
                condition_status(object, "Established") == Some("True")
            }
            ("v1", "Namespace") => phase() != Some("Terminating"),
            ("policy/v1", "PodDisruptionBudget") => {
                number(object, "/status/currentHealthy") >= number(object, "/status/desiredHealthy")
            }
            _ => match super::group_kind(object) {
                // A Rollout stays Available while it is paused, progressing or aborted.
                ("argoproj.io", "Rollout") => !is_outdated(object) && phase()? == "Healthy",
                // Kruise's workloads have no Ready condition. A partition leaves pods at the old revision on purpose.
                ("apps.kruise.io", "CloneSet" | "StatefulSet") => {
                    let is_partitioned = |pointer: &str| {
                        object
                            .pointer(pointer)
                            .is_some_and(|partition| *partition != 0)
                    };
                    let keeps_old = on_delete()
                        || [
                            "/spec/updateStrategy/partition",
                            "/spec/updateStrategy/rollingUpdate/partition",
                        ]
                        .into_iter()
                        .any(is_partitioned);
                    is_observed(object)
                        && (keeps_old || updated() >= desired_replicas())
                        && available() >= desired_replicas()
                }
                _ => return None,
            },
        },
    )
}

/// Returns whether a status has a condition of some type with some value.
pub(crate) fn has_condition(status: &Value, type_: &str, value: &str) -> bool {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == type_ && condition["status"] == value)
}

/// Returns the status of the condition of this type.
pub(crate) fn condition_status<'a>(object: &'a Value, type_: &str) -> Option<&'a str> {
    let conditions = object.pointer("/status/conditions")?.as_array()?;
    let condition = conditions
        .iter()
        .find(|condition| condition["type"] == type_)?;
    condition["status"].as_str()
}
