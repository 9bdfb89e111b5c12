//! How many replicas a template asks for, what one of them needs, and a copy with another number of them.

use std::collections::BTreeMap;

use evenkeel_placement::decision::cells::Pod;
use evenkeel_shared::{
    binding::{NodeClaim, ReplicaRequirements},
    quantity::Quantity,
};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// How many replicas a workload asks for; `None` for a kind that has none. A Job's are as many as run at a time, and
/// never more than are to complete.
pub fn replicas(object: &Value) -> Option<i32> {
    let number = |pointer: &str| {
        object
            .pointer(pointer)
            .and_then(Value::as_i64)
            .map(|number| i32::try_from(number).unwrap_or(i32::MAX))
    };
    match object["kind"].as_str()? {
        "Deployment" | "StatefulSet" | "ReplicaSet" => Some(number("/spec/replicas").unwrap_or(0)),
        "Job" => {
            let parallelism = number("/spec/parallelism").unwrap_or(0);
            Some(number("/spec/completions").map_or(parallelism, |all| all.min(parallelism)))
        }
        "Pod" => Some(1),
        _ => None,
    }
}

/// The pod template of a workload, or the Pod itself; `None` for a kind that is not divided.
fn pod_of(object: &Value) -> Option<&Value> {
    match object["kind"].as_str()? {
        "Deployment" | "StatefulSet" | "ReplicaSet" | "Job" => object.pointer("/spec/template"),
        "Pod" => Some(object),
        _ => None,
    }
}

/// What one replica needs: requests, where it may run, and what it tolerates; `None` when it needs nothing.
///
/// Its requests are those of all containers together, or of the largest init container if that is more, and its
/// overhead. What a container limits and does not request counts as requested.
pub fn requirements(object: &Value) -> Option<ReplicaRequirements> {
    let spec = &pod_of(object)?["spec"];
    let mut requests = Requests::new();
    let containers = |field: &str| spec[field].as_array().into_iter().flatten();
    for container in containers("containers") {
        for (name, amount) in of_container(container) {
            *requests.entry(name).or_default() += amount;
        }
    }
    for container in containers("initContainers") {
        for (name, amount) in of_container(container) {
            let most = requests.entry(name).or_default();
            *most = amount.max(*most);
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

fn of_container(container: &Value) -> Requests {
    let mut requests = amounts(&container["resources"]["limits"]);
    requests.extend(amounts(&container["resources"]["requests"]));
    requests
}

/// The amounts that can be read: CPU in thousandths, everything else in whole units, rounded up.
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

/// What can be read; admission has refused what cannot.
fn read<T: DeserializeOwned>(value: Option<&Value>) -> Option<T> {
    value.and_then(|value| serde_json::from_value(value.clone()).ok())
}

/// What spreading looks at of a template's pods.
pub fn pod(object: &Value) -> Option<Pod> {
    let pod = pod_of(object)?;
    Some(Pod {
        labels: read(pod.pointer("/metadata/labels")).unwrap_or_default(),
        constraints: read(pod.pointer("/spec/topologySpreadConstraints")).unwrap_or_default(),
        // By the selector that these have to have. Other pods may be those of a Service.
        selected: ["Deployment", "StatefulSet", "ReplicaSet"]
            .contains(&object["kind"].as_str().unwrap_or_default()),
    })
}

/// Gives a copy so many replicas. One that does not say how many it wants, and kinds that have none, stay as they are.
pub fn revise(object: &mut Value, replicas: i32) {
    let field = match object["kind"].as_str() {
        Some("Deployment" | "StatefulSet" | "ReplicaSet") => "/spec/replicas",
        Some("Job") => "/spec/parallelism",
        _ => return,
    };
    if let Some(number) = object.pointer_mut(field).filter(|number| number.is_i64()) {
        *number = replicas.into();
    }
}

/// Gives a copy of a Job so many completions.
pub fn complete(object: &mut Value, completions: i64) {
    if let Some(number) = object.pointer_mut("/spec/completions") {
        *number = completions.into();
    }
}
