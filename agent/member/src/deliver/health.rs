//! Assesses the health of an object in the member.
//!
//! Common built-in kinds have their own rules. Other kinds are assessed by the conventional Ready condition, or else by
//! Available. An object with neither condition is healthy if it exists.

use evenkeel_shared::work::Health;
use serde_json::Value;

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

fn builtin_health(object: &Value) -> Option<bool> {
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
            ("batch/v1", "Job") => condition_status(object, "Failed") != Some("True"),
            ("apiextensions.k8s.io/v1", "CustomResourceDefinition") => {
                condition_status(object, "Established") == Some("True")
            }
            ("v1", "Namespace") => phase() != Some("Terminating"),
            ("policy/v1", "PodDisruptionBudget") => {
                number(object, "/status/currentHealthy") >= number(object, "/status/desiredHealthy")
            }
            _ => return None,
        },
    )
}

/// Returns the status of the condition of this type.
fn condition_status<'a>(object: &'a Value, type_: &str) -> Option<&'a str> {
    let conditions = object.pointer("/status/conditions")?.as_array()?;
    let condition = conditions
        .iter()
        .find(|condition| condition["type"] == type_)?;
    condition["status"].as_str()
}

/// Assesses an object of a kind without a built-in rule by its conditions.
fn health_from_conditions(object: &Value) -> Health {
    let status =
        condition_status(object, "Ready").or_else(|| condition_status(object, "Available"));
    let Some(status) = status else {
        return Health::Healthy;
    };
    // A condition for an older generation does not describe the current one.
    let observed = object.pointer("/status/observedGeneration");
    match status {
        _ if observed.is_some() && !is_observed(object) => Health::Unhealthy,
        "True" => Health::Healthy,
        "False" => Health::Unhealthy,
        _ => Health::Unknown,
    }
}

/// Returns the health of an object.
pub fn health(object: &Value) -> Health {
    match builtin_health(object) {
        Some(false) => Health::Unhealthy,
        Some(true) => Health::Healthy,
        None => health_from_conditions(object),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn kinds_without_a_rule_are_assessed_by_conditions() {
        let object = |generation: i64, status: Value| {
            json!({"apiVersion": "x.io/v1", "kind": "Database",
            "metadata": {"generation": generation}, "status": status})
        };
        let with_condition =
            |type_: &str, status: &str| json!({"conditions": [{"type": type_, "status": status}]});
        let mut behind = with_condition("Ready", "True");
        behind["observedGeneration"] = json!(1);
        for (name, object, expected) in [
            ("nothing", object(1, json!(null)), Health::Healthy),
            (
                "another condition",
                object(1, with_condition("Synced", "False")),
                Health::Healthy,
            ),
            (
                "ready",
                object(1, with_condition("Ready", "True")),
                Health::Healthy,
            ),
            (
                "not ready",
                object(1, with_condition("Ready", "False")),
                Health::Unhealthy,
            ),
            (
                "not known",
                object(1, with_condition("Ready", "Unknown")),
                Health::Unknown,
            ),
            (
                "not available",
                object(1, with_condition("Available", "False")),
                Health::Unhealthy,
            ),
            (
                "ready at an older generation",
                object(2, behind.clone()),
                Health::Unhealthy,
            ),
            (
                "ready at the current generation",
                object(1, behind),
                Health::Healthy,
            ),
        ] {
            assert_eq!(health(&object), expected, "{name}");
        }
    }

    #[test]
    fn a_job_is_healthy_until_it_fails() {
        let job = |type_: &str| {
            json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {},
            "status": {"conditions": [{"type": type_, "status": "True"}]}})
        };
        assert_eq!(health(&job("Complete")), Health::Healthy);
        assert_eq!(health(&job("Failed")), Health::Unhealthy);
        assert_eq!(
            health(&json!({"apiVersion": "batch/v1", "kind": "Job"})),
            Health::Healthy
        );
    }
}
