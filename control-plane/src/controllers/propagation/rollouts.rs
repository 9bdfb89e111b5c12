//! Reads and writes the staged rollouts that concern a template, and enqueues the templates that a rollout affects.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::{kind::Kind, loopback::Preconditions, status::StatusError};
use evenkeel_propagation::{
    plan::{Action, Snapshot},
    rollout::{self, Dependency, Dependent, Rollout, content::Content},
    template::TemplateInfo,
};
use evenkeel_shared::{
    binding::ResourceBinding,
    rollout::{RevisionObject, StagedRollout},
};
use evenkeel_store::{Event, EventKind, Key, Object, Resource};
use serde_json::Value;

use super::{Controller, decode, dependents::clusters_of, encode, index::TemplateKey};
use crate::cache::rollouts::{self, TemplateId};

#[expect(clippy::needless_pass_by_value, reason = "it is passed to map_err")]
fn undecodable(error: serde_json::Error) -> StatusError {
    StatusError::internal(format!("failed to decode the state of a rollout: {error}"))
}

pub(super) fn id_of(kind: &Kind, key: &TemplateKey) -> TemplateId {
    TemplateId::new(
        kind.group,
        kind.kind,
        key.namespace().unwrap_or_default(),
        key.name(),
    )
}

impl Controller {
    /// Reads a template's rollout. `binding` names its strategy.
    pub(super) fn read_rollout(
        &self,
        id: &TemplateId,
        binding: Option<&ResourceBinding>,
    ) -> Result<Rollout, StatusError> {
        let (indexed, strategy) = (
            self.rollout_index.snapshots_of(id),
            binding.and_then(rollout::strategy_name),
        );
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
        let mut snapshots = std::collections::BTreeMap::new();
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
            stored,
            strategy: strategy.flatten(),
            snapshots,
        })
    }

    /// Reads the rollouts that include a template as a dependency. `deleted` is its key, if it is gone or terminating.
    pub(super) fn read_rollouts_of_dependents(
        &self,
        id: &TemplateId,
        deleted: Option<&TemplateKey>,
    ) -> Result<Vec<Dependent>, StatusError> {
        let mut dependents = Vec::new();
        for owner in self.rollout_index.dependents_of(id) {
            let bindings = if owner.namespace().is_some() {
                &self.kinds.bindings
            } else {
                &self.kinds.cluster_bindings
            };
            let binding = owner.find(
                &self.store,
                &bindings.resource(),
                |binding: &ResourceBinding| &binding.spec.resource,
            );
            if let Some(binding) = binding
                .map_err(undecodable)?
                .filter(|binding| rollout::strategy_name(binding).is_some())
            {
                dependents.push(Dependent {
                    rollout: self.read_rollout(&owner, Some(&binding))?,
                    clusters: clusters_of(&binding)
                        .into_iter()
                        .map(|target| target.name)
                        .collect(),
                    has_dropped: deleted.is_some_and(|deleted| self.has_dropped(owner, deleted)),
                    placement: binding.spec.placement,
                });
            }
        }
        Ok(dependents)
    }

    /// Returns whether a template exists, and does not name a former dependency.
    fn has_dropped(&self, owner: TemplateId, dependency: &TemplateKey) -> bool {
        self.keys_of([owner]).iter().any(|key| {
            let workload = self
                .served(&key.resource)
                .ok()
                .zip(self.read_template(key, None).ok().flatten());
            workload.is_some_and(|(kind, workload)| {
                !self.may_reference(&self.interpreter(&kind, &workload).1, &workload, dependency)
            })
        })
    }

    /// Reads the objects that a template references, for its rollout. They count whether or not the policy has `propagateDeps`.
    pub(super) fn read_rollout_dependencies(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
    ) -> Result<Vec<Dependency>, StatusError> {
        if snapshot
            .binding
            .as_ref()
            .and_then(rollout::strategy_name)
            .is_none()
        {
            return Ok(Vec::new());
        }
        let (table, mut dependencies) = (self.registry.table(), Vec::new());
        for referenced in self
            .dependencies
            .dependencies_of(key)
            .iter()
            .filter(|other| !other.name().is_empty() && *other != key)
        {
            let kind = table.find_resource(&referenced.resource);
            let Some(kind) =
                kind.filter(|kind| rollout::is_staged_kind(&kind.api_version(), kind.kind))
            else {
                continue;
            };
            let object = self
                .store
                .get(referenced)
                .map(|object| decode::<Value>(&object.json))
                .transpose()?;
            let content = object.map(|object| {
                let overrides = self.overrides.selecting(&TemplateInfo::of(&object));
                Content::of(&object, &self.interpreter(kind, &object).1, &overrides)
            });
            let works = snapshot
                .rollout
                .own
                .is_in_motion()
                .then(|| self.works(&self.locate(kind, referenced)?.0))
                .transpose()?;
            let id = id_of(kind, referenced);
            dependencies.push(Dependency {
                is_shared: self.rollout_index.dependents_of(&id).len() > 1,
                reference: RevisionObject {
                    group: id.group,
                    kind: id.kind,
                    namespace: id.namespace,
                    name: id.name,
                    snapshot: String::new(),
                },
                content,
                works: works.unwrap_or_default().own,
            });
        }
        Ok(dependencies)
    }

    fn served(&self, resource: &Resource) -> Result<Arc<Kind>, StatusError> {
        let kind = self.registry.table().find_resource(resource).cloned();
        kind.ok_or_else(|| StatusError::internal(format!("{} is not served", resource.plural())))
    }

    /// Writes or deletes a StagedRollout or a RolloutSnapshot.
    pub(super) async fn apply_rollout_action(
        &self,
        action: Action,
        current: Option<&StagedRollout>,
    ) -> Result<(), StatusError> {
        let snapshot_kind = self.served(&rollouts::snapshots())?;
        let kind_of = |rollout: &StagedRollout| {
            self.served(&rollouts::rollouts(rollout.metadata.namespace.is_some()))
        };
        match (action, current) {
            (Action::WriteRollout { rollout, snapshots }, _) => {
                for mut snapshot in snapshots {
                    // An interrupted attempt may have left a snapshot of this name, to which no rollout refers.
                    let left =
                        self.store
                            .get(&Key::new(rollouts::snapshots(), None, snapshot.name()));
                    snapshot.metadata.resource_version =
                        left.map(|left| left.revision.0.to_string());
                    self.put(&snapshot_kind, None, encode(&snapshot)?).await?;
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

    /// Returns the keys of those templates whose kind is served.
    pub(super) fn keys_of(&self, ids: impl IntoIterator<Item = TemplateId>) -> Vec<TemplateKey> {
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
    fn staged_id(&self, key: &TemplateKey) -> Option<TemplateId> {
        if self.rollout_index.is_empty() {
            return None;
        }
        Some(id_of(
            self.registry.table().find_resource(&key.resource)?,
            key,
        ))
    }

    /// Returns the templates whose rollouts include a template as a dependency.
    pub(super) fn staged_dependents(&self, key: &TemplateKey) -> Vec<TemplateKey> {
        self.staged_id(key)
            .map(|id| self.keys_of(self.rollout_index.dependents_of(&id)))
            .unwrap_or_default()
    }

    /// Returns the dependencies that a template's rollout includes.
    pub(super) fn staged_dependencies(&self, key: &TemplateKey) -> Vec<TemplateKey> {
        self.staged_id(key)
            .map(|id| self.keys_of(self.rollout_index.dependencies_of(&id)))
            .unwrap_or_default()
    }

    /// Enqueues the templates whose rollouts may have to take up a change of another template.
    pub(super) fn enqueue_staged_dependents(&self, event: &Event) {
        let key = &event.object.key;
        self.queue.add_all(self.staged_dependents(key));
        if event.kind == EventKind::Added && !self.rollout_index.is_empty() {
            self.queue.add_all(self.dependencies.dependents(key));
        }
    }

    /// Enqueues the templates that have a rollout in a namespace, or in all namespaces if `namespace` is empty.
    pub(super) fn enqueue_staged(&self, namespace: &str) {
        let owners = self.rollout_index.owners().into_iter();
        self.queue.add_all(
            self.keys_of(
                owners.filter(|owner| namespace.is_empty() || owner.namespace == namespace),
            ),
        );
    }

    pub(super) fn strategy_changed(&self, _: &Event) {
        self.enqueue_staged("");
    }

    pub(super) fn snapshot_changed(&self, event: &Event) {
        self.queue
            .add_all(self.keys_of(self.rollout_index.apply(event).into_iter().flatten()));
    }

    pub(super) fn rollout_changed(&self, event: &Event) {
        let read = |object: &Object| decode::<StagedRollout>(&object.json).ok();
        let Some(rollout) = read(&event.object) else {
            return;
        };
        let phase = rollout
            .status
            .and_then(|status| status.phase)
            .filter(|_| event.kind != EventKind::Deleted);
        self.metrics.rollouts.set_phase(&event.object.key, phase);
        let owner = TemplateId::of(&rollout.spec.resource);
        self.queue.add_all(
            self.keys_of(
                self.rollout_index
                    .dependencies_of(&owner)
                    .into_iter()
                    .chain([owner]),
            ),
        );
    }
}
