//! The objects of [`Setting::Trainings`](super::Setting::Trainings): jobs of a kind that only the conventions describe.

use serde_json::{Value, json};

pub const PLURAL: &str = "trainings";
const NAMESPACE: &str = "research";

/// The seconds for which each training runs. Their ends are spread over the steps of a history.
const DURATIONS: [u32; 4] = [15, 60, 120, 200];

pub fn crd() -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{PLURAL}.example.com")},
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": {"kind": "Training", "plural": PLURAL},
            "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "schema": schema}],
        },
    })
}

/// Its pods request nothing, so it takes no capacity from the applications.
fn training(seconds: u32) -> Value {
    let pod = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "train"}]}});
    json!({
        "apiVersion": "example.com/v1", "kind": "Training",
        "metadata": {"name": format!("training-{seconds}"), "namespace": NAMESPACE},
        "spec": {"seconds": seconds, "head": {"template": pod}, "workers": {"replicas": 2, "template": pod}},
    })
}

pub(super) fn objects() -> Vec<Value> {
    let placement = json!({"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"}});
    let mut objects = vec![
        crd(),
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}),
        json!({
            "apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": PLURAL, "namespace": NAMESPACE},
            "spec": {"resourceSelectors": [{"apiVersion": "example.com/v1", "kind": "Training"}], "placement": placement},
        }),
    ];
    objects.extend(DURATIONS.map(training));
    objects
}
