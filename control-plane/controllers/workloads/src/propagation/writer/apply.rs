//! Applies the actions of a plan. Updates are conditional on the revision that the planner saw, and deletions on the UID.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_api::{
    controller_write::Operation, kind::Kind, loopback::Preconditions, status::StatusError,
};
use evenkeel_control_plane_common::clock;
use evenkeel_planner::{
    input::Snapshot,
    memory::TrackedWork,
    objects::binding::targets,
    output::{Action, PlannedAction},
};
use evenkeel_shared::{condition, names};
use evenkeel_store::Revision;
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{BindingKeys, Writer, encode, stencil::LastStencil};

/// The number of concurrent writes of all large plans together. They share the store's group commits, and a small change waits for no
/// more than these.
pub(super) const MAX_BULK_WRITES: usize = 128;
/// A plan with more writes than this is large.
const SMALL_PLAN_WRITES: usize = 16;
/// The bytes of one template that are written concurrently: a quarter of what the store queues.
const MAX_CONCURRENT_BYTES: usize = 16 << 20;
/// The most writes, and the most bytes of them, that are prepared before other tasks may run.
const WRITES_PER_POLL: usize = 8;
const BYTES_PER_POLL: usize = 64 << 10;

/// The revision of a write, where a later event has to be told from those of other writers.
pub(super) type Applied = Result<Option<Revision>, StatusError>;

impl Writer {
    /// Applies one action. Most actions create a Work, and that future is far smaller than one for any action.
    pub(super) fn apply_action<'a>(
        &'a self,
        kind: &'a Arc<Kind>,
        keys: &'a BindingKeys,
        snapshot: &'a Snapshot<'_>,
        action: Action,
        last: &mut LastStencil,
    ) -> BoxFuture<'a, Applied> {
        let Action::CreateWork { cluster, work } = action else {
            return self.apply_any_action(kind, keys, snapshot, action).boxed();
        };
        if let Some(terminating) = snapshot.works.get(&cluster) {
            return self.succeed(terminating, work).boxed();
        }
        let (stencil, identity) = self.stencil_for(work, last);
        async move { self.create_work(&*stencil?, &identity).await }.boxed()
    }

    /// Replaces a terminating Work with a new one that owns its object. After a crash between a deletion and a creation, no Work would.
    /// Watchers see another UID, as they do when a list skips both events.
    async fn succeed(&self, terminating: &TrackedWork, mut work: TrackedWork) -> Applied {
        let metadata = &mut work.metadata;
        metadata.uid = Some(Uuid::new_v4().to_string());
        metadata.creation_timestamp = Some(Time(condition::whole_second(clock::now())));
        metadata.generation = Some(1);
        metadata
            .resource_version
            .clone_from(&terminating.metadata.resource_version);
        let works = &self.inputs.kinds.works;
        let namespace = Some(work.namespace());
        let object = encode(&work)?;
        self.client.put_as_is(works, namespace, object).await?;
        Ok(None)
    }

    async fn apply_any_action(
        &self,
        kind: &Arc<Kind>,
        keys: &BindingKeys,
        snapshot: &Snapshot<'_>,
        action: Action,
    ) -> Applied {
        let client = &self.client;
        let namespace = keys.binding.namespace();
        let metadata = snapshot
            .template
            .map_or(&Value::Null, |template| &template["metadata"]);
        let text = |field: &str| metadata[field].as_str().unwrap_or_default();
        match action {
            Action::CreateBinding(binding) => {
                let create = Operation::Create(encode(&binding)?);
                client.write(&keys.kind, namespace, create).await
            }
            Action::UpdateBinding(binding) => {
                let before = snapshot
                    .binding
                    .as_ref()
                    .map(|before| targets(&before.spec));
                let has_moved = before != Some(targets(&binding.spec));
                let binding = encode(&binding)?;
                client.replace(&keys.kind, namespace, binding).await?;
                if has_moved {
                    self.queue.add_all(self.inputs.namespace_key(namespace));
                }
                Ok(None)
            }
            Action::UpdateBindingStatus(binding) => {
                let replace = Operation::ReplaceStatus {
                    name: binding.name(),
                    resource_version: binding
                        .metadata
                        .resource_version
                        .as_deref()
                        .unwrap_or_default(),
                    status: &|| json!(binding.status),
                };
                client.write(&keys.kind, namespace, replace).await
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
                client.delete(&keys.kind, namespace, name, &same).await?;
                Ok(None)
            }
            Action::CreateWork { .. } | Action::UpdateWork { .. } | Action::DeleteWork { .. } => {
                Box::pin(self.apply_work_action(action, &snapshot.works)).await?;
                Ok(None)
            }
            Action::WriteRollout { .. } | Action::DeleteRollout | Action::DeleteSnapshot(_) => {
                let stored = snapshot.rollout.own.stored.as_deref();
                Box::pin(self.apply_rollout_action(action, stored)).await?;
                Ok(None)
            }
            Action::MarkTemplate(patch) => {
                let name = text("name");
                let patched = client.write(kind, namespace, Operation::MergePatch(name, &patch));
                // After a conflict the template's watch event brings the next attempt. A template that today's validation rejects
                // is propagated without marks.
                Ok(patched.await.unwrap_or_else(|failure| {
                    tracing::debug!(template = name, error = %failure.message, "failed to set the claim marks");
                    None
                }))
            }
            Action::UpdateTemplateStatus(template) => {
                let replace = Operation::ReplaceStatus {
                    name: text("name"),
                    resource_version: text("resourceVersion"),
                    status: &|| template["status"].clone(),
                };
                client.write(kind, namespace, replace).await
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

    /// Creates, updates or deletes a whole Work. `current` holds the Works that the planner saw, by cluster.
    pub(super) async fn apply_work_action(
        &self,
        action: Action,
        current: &BTreeMap<String, TrackedWork>,
    ) -> Result<(), StatusError> {
        let works = &self.inputs.kinds.works;
        match action {
            Action::CreateWork { work, .. } => {
                let (stencil, identity) = self.stencil_for(work, &mut None);
                self.create_work(&*stencil?, &identity).await.map(drop)
            }
            Action::UpdateWork { cluster, work } => {
                let namespace = names::execution_namespace(&cluster);
                let work = encode(&work.encode())?;
                self.client.replace(works, Some(&namespace), work).await
            }
            Action::DeleteWork { cluster, .. } => {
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

    /// Applies all actions of a plan concurrently. They concern different objects, so a failure does not stop the others.
    pub(super) async fn apply_all<F>(
        &self,
        steps: Vec<PlannedAction>,
        template_bytes: usize,
        mut apply_one: impl FnMut(PlannedAction) -> F,
    ) -> Result<(), StatusError>
    where
        F: Future<Output = Result<(), StatusError>>,
    {
        let bulk = (steps.len() > SMALL_PLAN_WRITES).then_some(&self.bulk_writes);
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
            .map(|step| {
                let write = apply_one(step);
                async move {
                    let _permit = match bulk {
                        Some(bulk) => bulk.acquire().await.ok(),
                        None => None,
                    };
                    write.await
                }
            })
            .buffer_unordered(
                (MAX_CONCURRENT_BYTES / template_bytes.max(1)).clamp(1, MAX_BULK_WRITES),
            )
            .collect::<Vec<_>>()
            .await;
        outcomes.into_iter().collect()
    }
}
