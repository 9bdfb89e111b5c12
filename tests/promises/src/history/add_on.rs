//! The objects of [`Setting::AddOn`](super::Setting::AddOn).

use serde_json::{Value, json};

pub const NAME: &str = "add-on";
const NAMESPACE: &str = "platform";

/// Its pod requests nothing, so it takes no capacity from the applications.
pub(super) fn objects() -> [Value; 3] {
    let labels = json!({"app": NAME});
    let container = json!({"name": "main", "image": format!("registry.example/{NAME}:{}", super::app::Image::default())});
    [
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}),
        json!({
            "apiVersion": "policy.karmada.io/v1alpha1", "kind": "ClusterPropagationPolicy", "metadata": {"name": NAME},
            "spec": {"resourceSelectors": [{"apiVersion": "*", "kind": "*", "namespace": NAMESPACE}], "placement": {}},
        }),
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": NAME, "namespace": NAMESPACE},
            "spec": {
                "replicas": 1, "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
            },
        }),
    ]
}
