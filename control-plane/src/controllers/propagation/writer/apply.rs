//! Applies the actions of a plan. Updates are conditional on the revision that the planner saw, and deletions on the UID.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_api::{kind::Kind, loopback::Preconditions, status::StatusError};
use evenkeel_propagation::{
    plan::{Action, PlannedAction, Snapshot},
    work::targets,
};
use evenkeel_shared::{
    json::limits::{Extent, MAX_DEPTH},
    names, well_known,
    work::Work,
};
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture};
use serde_json::{Value, json};

use super::{BindingKeys, Writer, encode};

/// The number of concurrent writes for one template. They share the store's group commits.
const MAX_CONCURRENT_WRITES: usize = 256;
/// The bytes of one template that are written concurrently: a quarter of what the store queues.
const MAX_CONCURRENT_BYTES: usize = 16 << 20;
/// The most writes, and the most bytes of them, that are prepared before other tasks may run.
const WRITES_PER_POLL: usize = 8;
const BYTES_PER_POLL: usize = 64 << 10;

impl Writer {
    /// Applies one action. Most actions create a Work, and that future is far smaller than one for any action.
    pub(super) fn apply_action<'a>(
        &'a self,
        kind: &'a Arc<Kind>,
        keys: &'a BindingKeys,
        snapshot: &'a Snapshot<'_>,
        action: Action,
    ) -> BoxFuture<'a, Result<(), StatusError>> {
        match action {
            Action::CreateWork { cluster, work } => self.create_work(cluster, work).boxed(),
            action => self.apply_any_action(kind, keys, snapshot, action).boxed(),
        }
    }

    async fn apply_any_action(
        &self,
        kind: &Arc<Kind>,
        keys: &BindingKeys,
        snapshot: &Snapshot<'_>,
        action: Action,
    ) -> Result<(), StatusError> {
        let namespace = keys.binding.namespace();
        match action {
            Action::CreateBinding(binding) => {
                let binding = encode(&binding)?;
                self.client.add(&keys.kind, namespace, binding).await
            }
            Action::UpdateBinding(binding) => {
                let before = snapshot
                    .binding
                    .as_ref()
                    .map(|before| targets(&before.spec));
                let has_moved = before != Some(targets(&binding.spec));
                let binding = encode(&binding)?;
                self.client.replace(&keys.kind, namespace, binding).await?;
                if has_moved {
                    self.queue.add_all(self.inputs.namespace_key(namespace));
                }
                Ok(())
            }
            Action::UpdateBindingStatus(binding) => {
                let binding = encode(&binding)?;
                self.client
                    .replace_status(&keys.kind, namespace, binding)
                    .await
            }
            Action::DeleteBinding => {
                let uid = snapshot
                    .binding
                    .as_ref()
                    .and_then(|binding| binding.metadata.uid.clone());
                let same = Preconditions {
                    uid,
                    ..Preconditions::default()
                };
                let name = keys.binding.name();
                self.client.delete(&keys.kind, namespace, name, &same).await
            }
            Action::CreateWork { .. } | Action::UpdateWork { .. } | Action::DeleteWork { .. } => {
                Box::pin(self.apply_work_action(action, &snapshot.works)).await
            }
            Action::WriteRollout { .. } | Action::DeleteRollout | Action::DeleteSnapshot(_) => {
                Box::pin(self.apply_rollout_action(action, snapshot.rollout.own.stored.as_ref()))
                    .await
            }
            Action::MarkTemplate(patch) => {
                let name = snapshot
                    .template
                    .and_then(|template| template["metadata"]["name"].as_str())
                    .unwrap_or_default();
                let patched = self
                    .client
                    .patch_merge(
                        kind,
                        namespace,
                        name,
                        None,
                        &patch,
                        well_known::CONTROL_PLANE_MANAGER,
                    )
                    .await;
                // After a conflict the template's watch event brings the next attempt. A template that today's validation rejects
                // is propagated without marks.
                if let Err(failure) = patched {
                    tracing::debug!(template = name, error = %failure.message, "failed to set the claim marks");
                }
                Ok(())
            }
            Action::UpdateTemplateStatus(template) => {
                self.client.replace_status(kind, namespace, template).await
            }
        }
    }

    /// Deletes a template, unless it has changed since it was read.
    pub(super) async fn delete_template(
        &self,
        kind: &Arc<Kind>,
        template: &Value,
    ) -> Result<(), StatusError> {
        let field = |name: &str| template["metadata"][name].as_str();
        let unchanged = Preconditions {
            uid: field("uid").map(str::to_owned),
            resource_version: field("resourceVersion").map(str::to_owned),
        };
        let name = field("name").unwrap_or_default();
        self.client
            .delete(kind, field("namespace"), name, &unchanged)
            .await
    }

    /// Creates a Work. Its checks read only the type of each manifest, so they run on a stand-in, which costs far less.
    async fn create_work(&self, cluster: String, mut work: Work) -> Result<(), StatusError> {
        const MANIFESTS: &[&str] = &["spec", "workload", "manifests"];
        let namespace = &names::execution_namespace(&cluster);
        let (works, manifests) = (&self.inputs.kinds.works, &mut work.spec.workload.manifests);
        let is_within_limits = |manifest: &Value| {
            let extent = Extent::of(manifest);
            extent.depth + MANIFESTS.len() <= MAX_DEPTH && !extent.has_reserved
        };
        if !manifests.iter().all(is_within_limits) {
            return self
                .client
                .add(works, Some(namespace), encode(&work)?)
                .await;
        }
        let json = serde_json::value::to_raw_value(manifests)
            .map_err(|error| StatusError::internal(error.to_string()))?;
        for manifest in manifests {
            *manifest = json!({"apiVersion": manifest["apiVersion"], "kind": manifest["kind"]});
        }
        let stand_in = encode(&work)?;
        drop(work);
        self.client
            .add_with_unchecked(works, Some(namespace), stand_in, (MANIFESTS, json))
            .await
    }

    /// Creates, updates or deletes a Work. `current` holds the Works that the planner saw, by cluster.
    pub(super) async fn apply_work_action(
        &self,
        action: Action,
        current: &BTreeMap<String, Work>,
    ) -> Result<(), StatusError> {
        let works = &self.inputs.kinds.works;
        match action {
            Action::CreateWork { cluster, work } => self.create_work(cluster, work).await,
            Action::UpdateWork { cluster, work } => {
                let namespace = names::execution_namespace(&cluster);
                let work = encode(&work)?;
                self.client.replace(works, Some(&namespace), work).await
            }
            Action::DeleteWork { cluster } => {
                let namespace = names::execution_namespace(&cluster);
                let Some(work) = current.get(&cluster) else {
                    return Ok(());
                };
                let same = Preconditions {
                    uid: work.metadata.uid.clone(),
                    ..Preconditions::default()
                };
                self.client
                    .delete(works, Some(&namespace), work.name(), &same)
                    .await
            }
            _ => Ok(()),
        }
    }
}

/// Applies all actions of a plan concurrently. They concern different objects, so a failure does not stop the others.
pub(super) async fn apply_all<F>(
    steps: Vec<PlannedAction>,
    template_bytes: usize,
    apply_one: impl FnMut(PlannedAction) -> F,
) -> Result<(), StatusError>
where
    F: Future<Output = Result<(), StatusError>>,
{
    // Yield now and then. Otherwise hundreds of Works for each of many templates would delay API requests by a second.
    let per_poll = (BYTES_PER_POLL / template_bytes.max(1)).clamp(1, WRITES_PER_POLL);
    let steps =
        futures::stream::iter(steps.into_iter().enumerate()).then(|(at, step)| async move {
            if at > 0 && at % per_poll == 0 {
                tokio::task::yield_now().await;
            }
            step
        });
    let outcomes = steps
        .map(apply_one)
        .buffer_unordered(
            (MAX_CONCURRENT_BYTES / template_bytes.max(1)).clamp(1, MAX_CONCURRENT_WRITES),
        )
        .collect::<Vec<_>>()
        .await;
    outcomes.into_iter().collect()
}
