//! Creates the system namespaces and recreates any that disappear.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, loopback::Client, status::StatusError};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::names;
use evenkeel_store::Event;
use serde_json::json;

/// The system namespaces. They cannot be deleted, and are created whenever they are missing.
pub const NAMESPACES: [&str; 5] = [
    "default",
    "kube-system",
    "kube-public",
    names::CLUSTER_NAMESPACE,
    names::SYSTEM_NAMESPACE,
];

/// Creates the system namespaces that do not exist.
pub async fn ensure(client: &Client, namespaces: &Arc<Kind>) -> Result<(), StatusError> {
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

/// Recreates a system namespace whenever it disappears.
pub struct Controller {
    pub client: Client,
    pub namespaces: Arc<Kind>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = ();
    const NAME: &'static str = "system_namespaces";
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        let queue = WorkQueue::default();
        let changes = queue.clone();
        let namespace_changed = move |event: &Event| {
            if NAMESPACES.contains(&event.object.key.name()) {
                changes.add(());
            }
        };
        runtime
            .watch(self.namespaces.resource(), namespace_changed)
            .await;
        queue
    }

    async fn reconcile(&self, (): ()) -> ReconcileResult {
        match ensure(&self.client, &self.namespaces).await {
            Ok(()) => ReconcileResult::Done,
            Err(error) => {
                tracing::warn!(error = %error.message, "failed to create a system namespace");
                ReconcileResult::Failed
            }
        }
    }
}
