//! The workloads and policies of the placement benchmarks.

use evenkeel_tests::wire::Connection;
use serde_json::{Value, json};

use crate::LoadError;

pub const NAMESPACE: &str = "load";

pub fn deployments() -> String {
    format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments")
}

pub fn policies() -> String {
    format!("/apis/policy.karmada.io/v1alpha1/namespaces/{NAMESPACE}/propagationpolicies")
}

pub fn bindings() -> String {
    format!("/apis/work.karmada.io/v1alpha2/namespaces/{NAMESPACE}/resourcebindings")
}

/// Builds a Deployment of typical size. `kind` is the value of a label that policies select by.
pub fn deployment(name: &str, kind: &str, replicas: usize) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": name, "labels": {"app": name, "kind": kind}},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{
                "name": "main", "image": "registry.example/shop/web:1.4.2", "ports": [{"containerPort": 8080}],
                "env": [{"name": "MODE", "value": "production"}],
                "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
                "readinessProbe": {"httpGet": {"path": "/healthz", "port": 8080}, "periodSeconds": 5},
            }]}},
        },
    })
}

/// Builds a PropagationPolicy for Deployments. `selects` holds additional fields of its resource selector.
pub fn policy(name: &str, selects: &Value, placement: &Value) -> Value {
    let mut selector = json!({"apiVersion": "apps/v1", "kind": "Deployment"});
    for (field, value) in selects.as_object().into_iter().flatten() {
        selector[field] = value.clone();
    }
    json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": name},
        "spec": {"resourceSelectors": [selector], "placement": placement},
    })
}

/// Creates an object. The error contains the server's response.
pub async fn create(
    connection: &mut Connection,
    path: &str,
    body: &Value,
) -> Result<(), LoadError> {
    let response = connection.post(path, body).await?;
    if response.code.is_success() {
        Ok(())
    } else {
        Err(format!("{path}: {}", response.text()).into())
    }
}

pub async fn create_namespace(connection: &mut Connection) -> Result<(), LoadError> {
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
    create(connection, "/api/v1/namespaces", &body).await
}
