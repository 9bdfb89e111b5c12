//! Applies the actions of a plan. Updates are conditional on the revision that the planner saw, and deletions on the UID.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_api::{kind::Kind, loopback::Preconditions, status::StatusError};
use evenkeel_propagation::{
    plan::{Action, Snapshot},
    work::targets,
};
use evenkeel_shared::{names, well_known, work::Work};
use serde_json::Value;

use super::{Controller, encode, keys::BindingKeys};

impl Controller {
    pub(super) async fn apply_action(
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
                    self.enqueue_namespace(namespace);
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
                self.apply_work_action(action, &snapshot.works).await
            }
            Action::WriteRollout { .. } | Action::DeleteRollout | Action::DeleteSnapshot(_) => {
                self.apply_rollout_action(action, snapshot.rollout.own.stored.as_ref())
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

    /// Creates, updates or deletes a Work. `current` holds the Works that the planner saw, by cluster.
    pub(super) async fn apply_work_action(
        &self,
        action: Action,
        current: &BTreeMap<String, Work>,
    ) -> Result<(), StatusError> {
        let works = &self.kinds.works;
        match action {
            Action::CreateWork { cluster, work } => {
                let namespace = names::execution_namespace(&cluster);
                let work = encode(&work)?;
                self.client.add(works, Some(&namespace), work).await
            }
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
