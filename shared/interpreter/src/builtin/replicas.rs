//! Reads and sets the replica count of a workload, and reads the requirements of one replica.

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::{NodeClaim, ReplicaRequirements},
    quantity::Quantity,
};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Returns the desired replicas of a workload, or `None` for a kind without replicas. For a Job this is `parallelism`, capped
/// at `completions`.
pub fn replicas(object: &Value) -> Option<i32> {
    let number = |pointer: &str| {
        object
            .pointer(pointer)
            .and_then(Value::as_i64)
            .map(|number| i32::try_from(number).unwrap_or(i32::MAX))
    };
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
///
/// The requests are the sum over all containers and sidecars, or those of the largest init container or of the pod itself if
/// that is more, plus the pod overhead. A limit without a request counts as the request.
pub(crate) fn pod_requirements(pod_template: &Value) -> Option<ReplicaRequirements> {
    let spec = &pod_template["spec"];
    let mut requests = Requests::new();
    let containers = |field: &str| spec[field].as_array().into_iter().flatten();
    let sidecars =
        containers("initContainers").filter(|container| container["restartPolicy"] == "Always");
    for container in containers("containers").chain(sidecars) {
        for (name, amount) in container_requests(container) {
            *requests.entry(name).or_default() += amount;
        }
    }
    let init_requests = containers("initContainers").map(container_requests);
    for lower_bounds in init_requests.chain([amounts(&spec["resources"]["requests"])]) {
        for (name, amount) in lower_bounds {
            let largest = requests.entry(name).or_default();
            *largest = amount.max(*largest);
        }
    }
    for (name, amount) in amounts(&spec["overhead"]) {
        *requests.entry(name).or_default() += amount;
    }
    let claim = NodeClaim {
        hard_node_affinity: read(
            spec.pointer("/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution"),
        ),
        node_selector: read(spec.get("nodeSelector")).unwrap_or_default(),
        tolerations: read(spec.get("tolerations")).unwrap_or_default(),
    };
    let requirements = ReplicaRequirements {
        node_claim: (claim != NodeClaim::default()).then_some(claim),
        resource_request: requests
            .into_iter()
            .filter(|(_, amount)| !amount.is_zero())
            .collect(),
        ..ReplicaRequirements::default()
    };
    (requirements != ReplicaRequirements::default()).then_some(requirements)
}

type Requests = BTreeMap<String, Quantity>;

fn container_requests(container: &Value) -> Requests {
    let mut requests = amounts(&container["resources"]["limits"]);
    requests.extend(amounts(&container["resources"]["requests"]));
    requests
}

/// Parses a resource list and skips invalid quantities. CPU is rounded up to millicores, all others to whole units.
fn amounts(list: &Value) -> Requests {
    let amount = |(name, value): (&String, &Value)| {
        let amount: Quantity = serde_json::from_value(value.clone()).ok()?;
        let amount = if name == "cpu" {
            Quantity::from_milli(amount.milli_value())
        } else {
            Quantity::from_units(amount.value()).with_format(amount.format())
        };
        Some((name.clone(), amount))
    };
    list.as_object()
        .into_iter()
        .flatten()
        .filter_map(amount)
        .collect()
}

/// Decodes an optional field. Errors are ignored, because admission has rejected invalid values.
fn read<T: DeserializeOwned>(value: Option<&Value>) -> Option<T> {
    value.and_then(|value| serde_json::from_value(value.clone()).ok())
}

/// Sets the replica count of a manifest. A manifest without that field, or of a kind without replicas, is not changed.
pub(crate) fn set_replicas(object: &mut Value, replicas: i32) {
    let field = match super::kind(object) {
        Some("Deployment" | "StatefulSet" | "ReplicaSet") => "/spec/replicas",
        Some("Job") => "/spec/parallelism",
        _ => return,
    };
    if let Some(number) = object.pointer_mut(field).filter(|number| number.is_i64()) {
        *number = replicas.into();
    }
}

/// Sets the `completions` of a Job's manifest.
pub fn set_completions(object: &mut Value, completions: i64) {
    if let Some(number) = object.pointer_mut("/spec/completions") {
        *number = completions.into();
    }
}
