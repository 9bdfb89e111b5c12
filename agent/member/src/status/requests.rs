//! Reads a pod's effective resource requests.

use evenkeel_shared::{cluster::ResourceList, requests};
use serde::Deserialize;

/// The fields of a PodSpec that determine the pod's node and requests.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodSpec {
    pub node_name: Option<String>,
    pub containers: Vec<Container>,
    pub init_containers: Option<Vec<Container>>,
    pub resources: Option<Resources>,
    pub overhead: Option<ResourceList>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Container {
    pub resources: Option<Resources>,
    pub restart_policy: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Resources {
    pub requests: Option<ResourceList>,
}

fn requests_of(resources: Option<&Resources>) -> Option<&ResourceList> {
    resources?.requests.as_ref()
}

/// Returns the pod's effective resource requests.
pub(crate) fn pod_requests(pod: &PodSpec) -> ResourceList {
    let init_containers = pod
        .init_containers
        .iter()
        .flatten()
        .filter_map(|container| {
            let is_sidecar = container.restart_policy.as_deref() == Some("Always");
            Some((requests_of(container.resources.as_ref())?, is_sidecar))
        });
    let containers =
        (pod.containers.iter()).filter_map(|container| requests_of(container.resources.as_ref()));
    requests::of_pod(
        requests::of_containers(containers, init_containers),
        requests_of(pod.resources.as_ref()),
        pod.overhead.as_ref(),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn cpu(amount: &str) -> Value {
        json!({"resources": {"requests": {"cpu": amount}}})
    }

    fn sidecar(amount: &str) -> Value {
        json!({"resources": {"requests": {"cpu": amount}}, "restartPolicy": "Always"})
    }

    #[test]
    fn requests_match_kube_scheduler() {
        for (name, pod, expected) in [
            ("no requests", json!({"containers": [{}]}), None),
            (
                "containers add up",
                json!({"containers": [cpu("1"), cpu("500m")]}),
                Some("1500m"),
            ),
            (
                "a large init step",
                json!({"containers": [cpu("1")], "initContainers": [cpu("3"), cpu("2")]}),
                Some("3"),
            ),
            (
                "a small init step",
                json!({"containers": [cpu("2")], "initContainers": [cpu("1")]}),
                Some("2"),
            ),
            (
                "a sidecar runs beside the containers",
                json!({"containers": [cpu("1")], "initContainers": [sidecar("500m")]}),
                Some("1500m"),
            ),
            (
                "an init step runs beside the sidecars before it",
                json!({"containers": [cpu("1")], "initContainers": [sidecar("1"), cpu("3")]}),
                Some("4"),
            ),
            (
                "and not beside those after it",
                json!({"containers": [cpu("1")], "initContainers": [cpu("3"), sidecar("1")]}),
                Some("3"),
            ),
            (
                "overhead on top",
                json!({"containers": [cpu("1")], "initContainers": [cpu("3")], "overhead": {"cpu": "100m"}}),
                Some("3100m"),
            ),
            (
                "requests of the pod itself",
                json!({"containers": [cpu("1")], "resources": {"requests": {"cpu": "2"}}, "overhead": {"cpu": "1"}}),
                Some("3"),
            ),
            (
                "nulls",
                json!({"containers": [{"resources": null}], "initContainers": null, "overhead": null}),
                None,
            ),
        ] {
            let pod: PodSpec = serde_json::from_value(pod).unwrap();
            let found = pod_requests(&pod).get("cpu").map(ToString::to_string);
            assert_eq!(found.as_deref(), expected, "{name}");
        }
    }

    #[test]
    fn resources_are_computed_independently() {
        let pod: PodSpec = serde_json::from_value(json!({
            "containers": [{"resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}],
            "initContainers": [{"resources": {"requests": {"memory": "2Gi", "x.io/gpu": 1}}}],
        }))
        .unwrap();
        let found: Vec<_> = pod_requests(&pod)
            .into_iter()
            .map(|(name, amount)| format!("{name}={amount}"))
            .collect();
        assert_eq!(found, ["cpu=1", "memory=2Gi", "x.io/gpu=1"]);
    }
}
