//! Reads the requests and limits of a pod template, as the member defaults and counts them.

use evenkeel_shared::{
    capacity::ContainerDefaults, cluster::ResourceList, quantity::Quantity, requests,
};
use serde::Deserialize as _;
use serde_json::{Value, json};

/// The resources of one pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodResources {
    pub requests: ResourceList,
    pub limits: ResourceList,
    /// The first amount that is no quantity, and that the lists therefore leave out.
    pub unreadable: Option<String>,
}

/// Returns the resources of a pod with this spec. A limit without a request counts as the request.
pub fn pod_resources(spec: &Value) -> PodResources {
    let mut unreadable = None;
    let mut read = |list: &Value| amounts(list, &mut unreadable);
    let mut containers = |field: &str| -> Vec<_> {
        (spec[field].as_array().into_iter().flatten())
            .map(|container| {
                let limits = read(&container["resources"]["limits"]);
                let mut requests = limits.clone();
                requests.extend(read(&container["resources"]["requests"]));
                ([requests, limits], container["restartPolicy"] == "Always")
            })
            .collect()
    };
    let (main, init) = (containers("containers"), containers("initContainers"));
    let [requested, limited] = [0, 1].map(|list| {
        requests::of_containers(
            main.iter().map(|(lists, _)| &lists[list]),
            (init.iter()).map(|(lists, is_sidecar)| (&lists[list], *is_sidecar)),
        )
    });
    let own_limits = read(&spec["resources"]["limits"]);
    // The limit of the pod is its request only if no container has one. Huge pages cannot be overcommitted.
    let mut own_requests = own_limits.clone();
    own_requests.retain(|name, _| !requested.contains_key(name) || name.starts_with("hugepages-"));
    own_requests.extend(read(&spec["resources"]["requests"]));
    let mut overhead = read(&spec["overhead"]);
    let mut requests = requests::of_pod(requested, Some(&own_requests), Some(&overhead));
    overhead.retain(|name, _| limited.contains_key(name) || own_limits.contains_key(name));
    let mut limits = requests::of_pod(limited, Some(&own_limits), Some(&overhead));
    for list in [&mut requests, &mut limits] {
        list.retain(|_, amount| !amount.is_zero());
    }
    PodResources {
        requests,
        limits,
        unreadable,
    }
}

/// Returns the resources that a member gives a pod with this spec, with its namespace's `defaults` and its RuntimeClass's `overhead`.
pub fn admitted_resources(
    spec: &Value,
    defaults: &ContainerDefaults,
    overhead: Option<&ResourceList>,
) -> PodResources {
    let mut spec = spec.clone();
    for field in ["containers", "initContainers"] {
        let containers = spec.get_mut(field).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            fill_defaults(container, defaults);
        }
    }
    if let Some(overhead) = overhead
        && let Some(fields) = spec.as_object_mut()
    {
        fields.insert("overhead".to_owned(), json!(overhead));
    }
    pod_resources(&spec)
}

fn fill_defaults(container: &mut Value, defaults: &ContainerDefaults) {
    let given = |list: &str| {
        container["resources"][list]
            .as_object()
            .cloned()
            .unwrap_or_default()
    };
    let mut limits = given("limits");
    // A limit of the container's own is its request before a LimitRange has a say.
    let mut requests = limits.clone();
    requests.extend(given("requests"));
    for (list, amounts) in [
        (&mut requests, &defaults.requests),
        (&mut limits, &defaults.limits),
    ] {
        for (name, amount) in amounts {
            list.entry(name).or_insert_with(|| json!(amount));
        }
    }
    *container = json!({
        "restartPolicy": container["restartPolicy"],
        "resources": {"requests": requests, "limits": limits},
    });
}

/// Parses a resource list. CPU is rounded up to millicores, all others to whole units.
fn amounts(list: &Value, unreadable: &mut Option<String>) -> ResourceList {
    let amount = |(name, value): (&String, &Value)| {
        let amount = match value {
            Value::Null => Some(Quantity::ZERO),
            // Kubernetes ignores the space around a quantity.
            Value::String(text) => text.trim().parse().ok(),
            number => Quantity::deserialize(number).ok(),
        };
        let Some(amount) = amount.filter(|amount| amount.nanos() >= 0) else {
            unreadable.get_or_insert_with(|| format!("{name:.100} is {:.100}", value.to_string()));
            return None;
        };
        let amount = if name == "cpu" {
            Quantity::from_milli(amount.milli_value())
        } else {
            Quantity::from_units(amount.value()).with_format(amount.format())
        };
        Some((name.clone(), amount))
    };
    (list.as_object().into_iter().flatten())
        .filter_map(amount)
        .collect()
}
