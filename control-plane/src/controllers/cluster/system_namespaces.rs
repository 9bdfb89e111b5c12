//! The namespaces that everything else counts on.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{kind::Kind, loopback::Client, status::Failure};
use evenkeel_shared::names;
use evenkeel_store::{EventKind, Scope, Store};
use serde_json::json;

/// The system namespaces. They cannot be deleted, and are created whenever they are missing.
pub const NAMESPACES: [&str; 5] = [
    "default",
    "kube-system",
    "kube-public",
    names::CLUSTER_NAMESPACE,
    names::SYSTEM_NAMESPACE,
];

/// Makes what is missing.
pub async fn ensure(client: &Client, namespaces: &Arc<Kind>) -> Result<(), Failure> {
    for name in NAMESPACES {
        if client.get(namespaces, None, name).await.is_ok() {
            continue;
        }
        let namespace = json!({"metadata": {"name": name}});
        match client.create(namespaces, None, namespace).await {
            Ok(_) => {}
            Err(failure) if failure.reason == "AlreadyExists" => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

/// Recreates the system namespaces whenever one disappears. Calls `enqueue` with the name of a cluster whose namespace
/// disappeared, and with `None` when events were lost.
pub async fn recreate(
    store: &Store,
    client: &Client,
    namespaces: &Arc<Kind>,
    enqueue: impl Fn(Option<&str>),
) {
    let ensure_all = async || {
        while let Err(failure) = ensure(client, namespaces).await {
            tracing::warn!(error = %failure.message, "failed to create a system namespace");
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
    };
    loop {
        let (_, mut watch) = store.list_and_watch(&Scope::all(namespaces.resource()));
        enqueue(None);
        ensure_all().await;
        loop {
            let event = match watch.next().await {
                None => return,
                Some(Err(_)) => break,
                Some(Ok(event)) if event.kind == EventKind::Deleted => event,
                Some(Ok(_)) => continue,
            };
            let name = event.object.key.name();
            if NAMESPACES.contains(&name) {
                ensure_all().await;
            } else if let Some(cluster) = names::cluster_of_namespace(name) {
                enqueue(Some(cluster));
            }
        }
    }
}
