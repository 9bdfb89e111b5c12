//! Keeps the metadata of propagation policies as Karmada's tools expect it.
//!
//! A policy that was stored without its permanent ID gets it. A policy that was exported from Karmada has Karmada's finalizer,
//! which is removed when the policy is deleted.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::well_known;
use evenkeel_store::Key;
use serde_json::{Value, json};

pub struct Controller {
    pub client: Client,
    /// PropagationPolicy and ClusterPropagationPolicy.
    pub kinds: [Arc<Kind>; 2],
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Key;
    const NAME: &'static str = "policy_metadata";
    const CONCURRENCY: usize = 4;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Key> {
        let queue = WorkQueue::default();
        for kind in &self.kinds {
            let queue = queue.clone();
            runtime
                .watch(kind.resource(), move |event| {
                    queue.add(event.object.key.clone());
                })
                .await;
        }
        queue
    }

    async fn reconcile(&self, key: Key) -> ReconcileResult {
        let (kind, label, finalizer) = match key.namespace() {
            Some(_) => (
                &self.kinds[0],
                well_known::POLICY_ID_LABEL,
                well_known::POLICY_FINALIZER,
            ),
            None => (
                &self.kinds[1],
                well_known::CLUSTER_POLICY_ID_LABEL,
                well_known::CLUSTER_POLICY_FINALIZER,
            ),
        };
        let stored = self.client.server().store().get(&key);
        let Some(policy) =
            stored.and_then(|object| serde_json::from_slice::<Value>(&object.json).ok())
        else {
            return ReconcileResult::Done;
        };
        let metadata = &policy["metadata"];
        let finalizers = || metadata["finalizers"].as_array().into_iter().flatten();
        let mut patch = if !metadata["deletionTimestamp"].is_null()
            && finalizers().any(|name| name == finalizer)
        {
            json!({"finalizers": finalizers().filter(|name| *name != finalizer).collect::<Vec<_>>()})
        } else if metadata["labels"][label].is_null() {
            json!({"labels": {label: metadata["uid"]}})
        } else {
            return ReconcileResult::Done;
        };
        patch["resourceVersion"] = metadata["resourceVersion"].clone();
        let patch = json!({"metadata": patch});
        match self
            .client
            .patch_merge(
                kind,
                key.namespace(),
                key.name(),
                None,
                &patch,
                well_known::CONTROL_PLANE_MANAGER,
            )
            .await
        {
            // Retrying cannot help a stored policy that today's validation rejects.
            Err(failure) if ![404, 409, 422].contains(&failure.code.as_u16()) => {
                tracing::warn!(policy = ?key, error = %failure.message, "failed to update the metadata of a policy");
                ReconcileResult::Failed
            }
            _ => ReconcileResult::Done,
        }
    }
}
