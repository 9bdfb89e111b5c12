//! Reads the staged rollouts that concern a template.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_api::{kind::Kind, status::StatusError};
use evenkeel_control_plane_common::cache::rollouts::{self, TemplateId};
use evenkeel_planner::{
    input::rollouts::{Rollout, strategy_name},
    memory::TrackedBinding,
};
use evenkeel_render::content::Content;
use evenkeel_shared::rollout::StagedRollout;
use evenkeel_store::{Key, Resource};

use super::{Inputs, decode, index::TemplateKey};

#[expect(clippy::needless_pass_by_value, reason = "it is passed to map_err")]
fn undecodable(error: serde_json::Error) -> StatusError {
    StatusError::internal(format!("failed to decode the state of a rollout: {error}"))
}

pub(crate) fn id_of(kind: &Kind, key: &TemplateKey) -> TemplateId {
    TemplateId::new(
        kind.group,
        kind.kind,
        key.namespace().unwrap_or_default(),
        key.name(),
    )
}

impl Inputs {
    /// Reads a template's rollout. `binding` names its strategy.
    pub(crate) fn read_rollout(
        &self,
        id: &TemplateId,
        binding: Option<&TrackedBinding>,
    ) -> Result<Rollout, StatusError> {
        let indexed = self.rollout_index.snapshots_of(id);
        let strategy = binding.and_then(strategy_name);
        if indexed.is_empty() && strategy.is_none() {
            return Ok(Rollout::default());
        }
        let stored = id.rollout(&self.store).map_err(undecodable)?;
        // The index can lag behind a write, and it also has the snapshots that nothing refers to.
        let revisions = stored
            .iter()
            .flat_map(|stored| &stored.status)
            .flat_map(|status| &status.revisions);
        let referenced = revisions
            .flat_map(|revision| &revision.objects)
            .map(|object| object.snapshot.as_str());
        let names: BTreeSet<&str> = referenced
            .chain(indexed.iter().map(AsRef::as_ref))
            .collect();
        let mut snapshots = BTreeMap::new();
        for name in names {
            if let Some(object) = self.store.get(&Key::new(rollouts::snapshots(), None, name)) {
                snapshots.insert(
                    name.to_owned(),
                    Content::from_snapshot(decode(&object.json)?),
                );
            }
        }
        let strategy = strategy
            .map(|name| rollouts::strategy(&self.store, name))
            .transpose()
            .map_err(undecodable)?;
        Ok(Rollout {
            stored: stored.map(Into::into),
            strategy: strategy.flatten(),
            snapshots,
        })
    }

    /// Reads the rollout of another template. Each workload that shares a dependency reads those of all the others in each plan.
    pub(super) fn neighbour_rollout(
        &self,
        id: &TemplateId,
    ) -> Result<Option<Arc<StagedRollout>>, StatusError> {
        let resource = rollouts::rollouts(id.namespace().is_some());
        for object in id.candidates(&self.store, &resource) {
            let rollout = self
                .rollout_index
                .decoded
                .one(&object)
                .map_err(undecodable)?;
            if id.is(&rollout.spec.resource) {
                return Ok(Some(rollout));
            }
        }
        Ok(None)
    }

    pub(crate) fn binding_by_id(
        &self,
        id: &TemplateId,
    ) -> Result<Option<TrackedBinding>, StatusError> {
        let bindings = if id.namespace().is_some() {
            &self.kinds.bindings
        } else {
            &self.kinds.cluster_bindings
        };
        let binding = id.find(
            &self.store,
            &bindings.resource(),
            |binding: &TrackedBinding| &binding.spec.resource,
        );
        binding.map_err(undecodable)
    }

    pub(crate) fn served(&self, resource: &Resource) -> Result<Arc<Kind>, StatusError> {
        let kind = self.registry.table().find_resource(resource).cloned();
        kind.ok_or_else(|| StatusError::internal(format!("{} is not served", resource.plural())))
    }

    /// Returns the keys of those templates whose kind is served.
    pub(crate) fn keys_of(&self, ids: impl IntoIterator<Item = TemplateId>) -> Vec<TemplateKey> {
        let table = self.registry.table();
        let key = |id: TemplateId| {
            Some(Key::new(
                table.find_kind(&id.group, &id.kind)?.resource(),
                id.namespace(),
                &id.name,
            ))
        };
        ids.into_iter().filter_map(key).collect()
    }

    /// Returns a template's identity, unless there are no rollouts that could concern it.
    pub(super) fn staged_id(&self, key: &TemplateKey) -> Option<TemplateId> {
        if self.rollout_index.is_empty() {
            return None;
        }
        Some(id_of(
            self.registry.table().find_resource(&key.resource)?,
            key,
        ))
    }
}
