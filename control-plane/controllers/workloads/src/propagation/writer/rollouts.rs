//! Writes StagedRollouts and their RolloutSnapshots.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, loopback::Preconditions, status::StatusError};
use evenkeel_control_plane_common::cache::rollouts;
use evenkeel_planner::output::Action;
use evenkeel_shared::rollout::StagedRollout;
use evenkeel_store::Key;
use serde_json::Value;

use super::{Writer, encode};

impl Writer {
    /// Writes or deletes a StagedRollout or a RolloutSnapshot.
    pub(super) async fn apply_rollout_action(
        &self,
        action: Action,
        current: Option<&StagedRollout>,
    ) -> Result<(), StatusError> {
        let snapshot_kind = self.inputs.served(&rollouts::snapshots())?;
        let kind_of = |rollout: &StagedRollout| {
            self.inputs
                .served(&rollouts::rollouts(rollout.metadata.namespace.is_some()))
        };
        match (action, current) {
            (Action::WriteRollout { rollout, snapshots }, _) => {
                for mut snapshot in snapshots {
                    // An interrupted attempt may have left a snapshot of this name, to which no rollout refers.
                    let left = self.inputs.store.get(&Key::new(
                        rollouts::snapshots(),
                        None,
                        snapshot.name(),
                    ));
                    snapshot.metadata.resource_version =
                        left.map(|left| left.revision.0.to_string());
                    self.put(&snapshot_kind, None, encode(&snapshot)?).await?;
                }
                // The content that a quota has admitted belongs to no rollout.
                if rollout.metadata.name.is_none() {
                    return Ok(());
                }
                self.put(
                    &kind_of(&rollout)?,
                    rollout.metadata.namespace.as_deref(),
                    encode(&rollout)?,
                )
                .await
            }
            (Action::DeleteRollout, Some(rollout)) => {
                let same = Preconditions {
                    uid: rollout.metadata.uid.clone(),
                    ..Preconditions::default()
                };
                self.client
                    .delete(
                        &kind_of(rollout)?,
                        rollout.metadata.namespace.as_deref(),
                        rollout.name(),
                        &same,
                    )
                    .await
            }
            (Action::DeleteSnapshot(name), _) => {
                self.client
                    .delete(&snapshot_kind, None, &name, &Preconditions::default())
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Creates an object, or updates it if it has a resourceVersion.
    async fn put(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<(), StatusError> {
        if object["metadata"]["resourceVersion"].is_null() {
            self.client.add(kind, namespace, object).await
        } else {
            self.client.replace(kind, namespace, object).await
        }
    }
}
