//! Keeps one EndpointSlice for each Service with a selector.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_store::{Key, ListQuery, Resource, Scope, Store, Watch};
use futures::{FutureExt as _, StreamExt as _, stream};
use serde_json::{Value, json};

const DEBOUNCE: Duration = Duration::from_millis(100);

/// Returns the slice of a Service, given the pods of its namespace. It is `None` for a Service without a selector.
pub fn slice_of<'a>(service: &Value, pods: impl Iterator<Item = &'a Value>) -> Option<Value> {
    let selector = service["spec"]["selector"].as_object()?;
    let mut endpoints = Vec::new();
    for pod in pods {
        let metadata = &pod["metadata"];
        if pod["status"]["phase"] != "Running"
            || selector
                .iter()
                .any(|(key, value)| metadata["labels"][key] != *value)
        {
            continue;
        }
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        let is_serving = conditions
            .any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        let is_terminating = !metadata["deletionTimestamp"].is_null();
        endpoints.push(json!({
            "addresses": [pod["status"]["podIP"].as_str().unwrap_or("10.244.0.1")],
            "conditions": {"ready": is_serving && !is_terminating, "serving": is_serving, "terminating": is_terminating},
            "targetRef": {"kind": "Pod", "namespace": metadata["namespace"], "name": metadata["name"], "uid": metadata["uid"]},
        }));
    }
    let metadata = &service["metadata"];
    let owner = json!({"apiVersion": "v1", "kind": "Service", "name": metadata["name"], "uid": metadata["uid"], "controller": true});
    Some(json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4", "endpoints": endpoints,
        "metadata": {
            "name": metadata["name"], "namespace": metadata["namespace"], "ownerReferences": [owner],
            "labels": {"kubernetes.io/service-name": metadata["name"]},
        },
    }))
}

fn list(store: &Store, plural: &str, namespace: &str) -> Vec<Value> {
    let listing = store.list(
        &Scope::namespace(Resource::new("", plural), namespace),
        &ListQuery::default(),
        &|_| true,
    );
    let objects = listing.map_or_default(|listing| listing.objects);
    objects
        .iter()
        .filter_map(|object| serde_json::from_slice(&object.json).ok())
        .collect()
}

/// Runs until the future is dropped.
pub(super) async fn run(client: Client, kind: Arc<Kind>) {
    let store = client.server().store();
    let watch = |plural| store.list_handles_and_watch(&Scope::all(Resource::new("", plural)));
    let as_stream = |watch: Watch| {
        let next = async |mut watch: Watch| Some((watch.next().await?, watch));
        stream::unfold(watch, next).boxed()
    };
    loop {
        let (services, service_events) = watch("services");
        let (_, pod_events) = watch("pods");
        let namespace_of = |key: &Key| key.namespace().unwrap_or_default().to_owned();
        let mut changed: BTreeSet<_> = services
            .handles
            .iter()
            .map(|service| namespace_of(&service.object().key))
            .collect();
        let mut events = stream::select(as_stream(service_events), as_stream(pod_events));
        // A watch that has fallen behind ends with an error.
        'watch: loop {
            for namespace in std::mem::take(&mut changed) {
                reconcile(&client, &kind, &namespace).await;
            }
            let mut next = Some(events.next().await);
            tokio::time::sleep(DEBOUNCE).await;
            while let Some(event) = next {
                let Some(Ok(event)) = event else {
                    break 'watch;
                };
                changed.insert(namespace_of(&event.object.key));
                next = events.next().now_or_never();
            }
        }
    }
}

async fn reconcile(client: &Client, kind: &Arc<Kind>, namespace: &str) {
    let store = client.server().store();
    let services = list(store, "services", namespace);
    if services.is_empty() {
        return;
    }
    let pods = list(store, "pods", namespace);
    for slice in services
        .iter()
        .filter_map(|service| slice_of(service, pods.iter()))
    {
        let key = Key::new(
            kind.resource(),
            Some(namespace),
            slice["metadata"]["name"].as_str().unwrap_or_default(),
        );
        let stored: Value = store
            .get(&key)
            .and_then(|stored| serde_json::from_slice(&stored.json).ok())
            .unwrap_or_default();
        let endpoints = |slice: &Value| slice["endpoints"].as_array().cloned().unwrap_or_default();
        let is_current = stored["metadata"]["ownerReferences"]
            == slice["metadata"]["ownerReferences"]
            && endpoints(&stored) == endpoints(&slice);
        if !is_current
            && let Err(failure) = client.apply(kind, Some(namespace), slice, None, true).await
        {
            tracing::debug!(%failure.message, "failed to write an EndpointSlice");
        }
    }
}
