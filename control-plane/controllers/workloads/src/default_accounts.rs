//! Gives every namespace the ServiceAccount `default`, as Kubernetes does.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_interpreter::builtin::default_account::NAME;
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::names;
use evenkeel_store::{Event, EventKind, Key, Resource};
use serde_json::json;

pub struct Controller {
    pub client: Client,
    pub accounts: Arc<Kind>,
}

impl evenkeel_runtime::Controller for Controller {
    /// The name of a namespace.
    type Key = String;
    const NAME: &'static str = "default_accounts";
    const CONCURRENCY: usize = 4;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<String> {
        let queue = WorkQueue::default();
        let created = queue.clone();
        let namespace_changed = move |event: &Event| {
            let name = event.object.key.name();
            if event.kind == EventKind::Added && !names::is_reserved_namespace(name) {
                created.add(name.to_owned());
            }
        };
        runtime
            .watch(Resource::new("", "namespaces"), namespace_changed)
            .await;
        let deleted = queue.clone();
        let account_changed = move |event: &Event| {
            let key = &event.object.key;
            if event.kind == EventKind::Deleted && key.name() == NAME {
                deleted.add_all(key.namespace().map(str::to_owned));
            }
        };
        runtime
            .watch(self.accounts.resource(), account_changed)
            .await;
        queue
    }

    async fn reconcile(&self, namespace: String) -> ReconcileResult {
        let key = Key::new(self.accounts.resource(), Some(&namespace), NAME);
        if self.client.server().store().get(&key).is_some() {
            return ReconcileResult::Done;
        }
        let account = json!({"metadata": {"name": NAME}});
        let Err(failure) = self
            .client
            .add(&self.accounts, Some(&namespace), account)
            .await
        else {
            return ReconcileResult::Done;
        };
        let is_terminating = failure.details["causes"][0]["reason"] == "NamespaceTerminating";
        if is_terminating || matches!(failure.reason, "AlreadyExists" | "NotFound") {
            return ReconcileResult::Done;
        }
        tracing::warn!(namespace, error = %failure.message, "failed to create the default ServiceAccount");
        ReconcileResult::Failed
    }
}
