//! Reads the staged rollouts that concern a template.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_api::{kind::Kind, status::StatusError};
use evenkeel_control_plane_common::cache::rollouts::{self, TemplateId};
use evenkeel_placement::fleet::ClusterView;
use evenkeel_planner::{
    input::{
        Snapshot,
        rollouts::{Dependency, Dependent, Rollout, is_staged_kind, selects_pods, strategy_name},
    },
    memory::{TrackedBinding, TrackedWork},
    revise::rollout::neighbours,
};
use evenkeel_render::{
    content::Content,
    template::{TemplateInfo, group_of},
};
use evenkeel_shared::{
    binding::TargetCluster,
    condition,
    rollout::{RevisionObject, StagedRollout, StagedRolloutStatus},
    well_known,
};
use evenkeel_store::{Key, Resource};
use serde_json::Value;

use super::{Inputs, attachment, decode, dependents::clusters_of, index::TemplateKey};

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

/// Returns whether the clusters of a binding may lack its latest content.
fn is_unsettled(binding: &TrackedBinding) -> bool {
    (binding.status.iter())
        .find_map(|status| condition::find(&status.conditions, well_known::READY))
        .is_none_or(|ready| ready.status != "True")
}

impl Inputs {
    /// Reads a template's rollout. `binding` names its strategy.
    pub(crate) fn read_rollout(
        &self,
        id: &TemplateId,
        binding: Option<&TrackedBinding>,
    ) -> Result<Rollout, StatusError> {
        let (indexed, strategy) = (
            self.rollout_index.snapshots_of(id),
            binding.and_then(strategy_name),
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

    /// Reads the rollouts that include a template as a dependency. `deleted` is its key, if it is gone or terminating.
    pub(crate) fn read_rollouts_of_dependents<'a>(
        &self,
        id: &TemplateId,
        deleted: Option<&TemplateKey>,
        former: impl Iterator<Item = &'a TemplateKey>,
    ) -> Result<Vec<Dependent>, StatusError> {
        let mut dependents = Vec::new();
        let mut owners = self.rollout_index.dependents_of(id);
        if deleted.is_none() {
            owners.extend(former.filter_map(|key| Some(id_of(&*self.kind_of(key)?, key))));
        }
        for owner in owners {
            if let Some(binding) = self
                .binding_of(&owner)?
                .filter(|binding| strategy_name(binding).is_some())
            {
                dependents.push(Dependent {
                    rollout: self.read_rollout(&owner, Some(&binding))?,
                    clusters: clusters_of(&binding)
                        .into_iter()
                        .map(|target| target.name)
                        .collect(),
                    has_dropped: !selects_pods(&id.group, &id.kind)
                        && deleted.is_some_and(|deleted| self.has_dropped(owner, deleted)),
                    placement: binding.object.spec.placement,
                });
            }
        }
        Ok(dependents)
    }

    pub(crate) fn binding_of(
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

    /// Reads a deleted template that has no Work from the revision of a dependent, if a policy would propagate it. The dependent may
    /// have had no cluster when the template was deleted.
    pub(super) fn read_deleted_dependency(
        &self,
        id: &TemplateId,
        snapshot: &Snapshot<'_>,
    ) -> Result<Option<Value>, StatusError> {
        if snapshot.template.is_some() || !snapshot.works.is_empty() {
            return Ok(None);
        }
        let dependents = snapshot.rollout.dependents.iter();
        for Dependent { rollout, .. } in dependents.filter(|one| one.has_dropped) {
            let found = rollout.snapshots.values().find_map(|content| {
                let info = TemplateInfo::of(&content.object);
                let group = group_of(&info.api_version);
                (TemplateId::new(group, &info.kind, &info.namespace, &info.name) == *id)
                    .then_some((&content.object, info))
            });
            let Some(((object, info), stored)) = found.zip(rollout.stored.as_ref()) else {
                continue;
            };
            let dependent = self.binding_of(&TemplateId::of(&stored.spec.resource))?;
            if dependent.is_some_and(|binding| binding.spec.propagate_deps)
                || self.best_match(&info).is_some()
            {
                return Ok(Some(object.clone()));
            }
        }
        Ok(None)
    }

    /// Reads the rollouts of the other workloads that include a dependency which a running rollout changes, and so on for those.
    pub(super) fn read_neighbours(
        &self,
        rollout: &Rollout,
    ) -> Result<Vec<StagedRollout>, StatusError> {
        let running = (rollout.stored.as_ref()).and_then(|own| {
            Some((
                own,
                own.status.as_ref().filter(|status| status.is_running())?,
            ))
        });
        let Some((own, status)) = running else {
            return Ok(Vec::new());
        };
        let changed = |status: &StagedRolloutStatus| -> Vec<_> {
            (status.objects(status.revision).iter().skip(1))
                .filter(|one| neighbours::changes(status, one))
                .map(|one| TemplateId::new(&one.group, &one.kind, &one.namespace, &one.name))
                .collect()
        };
        let mut owners = BTreeSet::from([TemplateId::of(&own.spec.resource)]);
        let (mut unread, mut read, mut found) = (changed(status), BTreeSet::new(), Vec::new());
        while let Some(dependency) = unread.pop() {
            if !read.insert(dependency.clone()) {
                continue;
            }
            for owner in self.rollout_index.dependents_of(&dependency) {
                if owners.insert(owner.clone())
                    && let Some(other) = owner.rollout(&self.store).map_err(undecodable)?
                {
                    unread.extend(other.status.iter().flat_map(changed));
                    found.push(other);
                }
            }
        }
        Ok(found)
    }

    /// Takes from a staged workload's `clusters` those that lack a dependency, and whose revision does not name it yet.
    pub(super) fn withhold_dependency(
        &self,
        (kind, key, binding): (&Kind, &TemplateKey, &TrackedBinding),
        dependency: Option<&Value>,
        works: &BTreeMap<String, TrackedWork>,
        clusters: &mut Vec<TargetCluster>,
    ) -> Result<(), StatusError> {
        let is_delivered = |target: &TargetCluster| works.contains_key(&target.name);
        if self.is_simulated()
            || strategy_name(binding).is_none()
            || clusters.iter().all(is_delivered)
        {
            return Ok(());
        }
        let Some(info) = dependency
            .map(TemplateInfo::of)
            .filter(|info| is_staged_kind(&info.api_version, &info.kind))
        else {
            return Ok(());
        };
        let rollout = self.read_rollout(&id_of(kind, key), Some(binding))?;
        let is_named = |target: &TargetCluster| {
            self.fleet
                .get(&target.name)
                .is_some_and(|cluster| rollout.object_for(&cluster.view, &info).is_some())
        };
        clusters.retain(|target| is_delivered(target) || is_named(target));
        Ok(())
    }

    /// Returns the content of a template in the stable revision of its own rollout, if it has one.
    fn stable_content(
        &self,
        kind: &Kind,
        key: &TemplateKey,
    ) -> Result<Option<Content>, StatusError> {
        let Some(binding) = self.locate(kind, key)?.1 else {
            return Ok(None);
        };
        let rollout = self.read_rollout(&id_of(kind, key), Some(&binding))?;
        Ok(rollout.stable_content(&binding.spec.resource.uid).cloned())
    }

    /// Returns whether a template exists, and does not name a former dependency.
    fn has_dropped(&self, owner: TemplateId, dependency: &TemplateKey) -> bool {
        self.keys_of([owner]).iter().any(|key| {
            let workload = self
                .served(&key.resource)
                .ok()
                .zip(self.read_template(key).ok().flatten());
            workload.is_some_and(|(kind, workload)| {
                !self.may_reference(&self.interpreter(&kind, &workload).1, &workload, dependency)
            })
        })
    }

    /// Returns, for each cluster in which a workload without a strategy has yet to start, a dependency that its own rollout keeps from there.
    pub(super) fn awaited_dependencies(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
    ) -> Result<BTreeMap<String, String>, StatusError> {
        let unstaged = (snapshot.binding.iter())
            .filter(|one| !self.rollout_index.is_empty() && strategy_name(one).is_none());
        let new = (unstaged.flat_map(|one| &one.spec.clusters))
            .filter(|one| !snapshot.works.contains_key(&one.name));
        let (new, mut awaited): (Vec<_>, _) = (
            new.filter_map(|one| self.fleet.get(&one.name)).collect(),
            BTreeMap::new(),
        );
        for dependency in self
            .dependencies
            .dependencies_of(key)
            .iter()
            .filter(|_| !new.is_empty())
        {
            let Some(kind) = self.kind_of(dependency) else {
                continue;
            };
            let (id, binding) = (id_of(&kind, dependency), self.locate(&kind, dependency)?.1);
            let rollout = self.read_rollout(&id, binding.as_ref())?;
            let is_withheld = |view: &&Arc<ClusterView>| {
                rollout.withholds(view) && !self.has_work(dependency, &view.name)
            };
            let withheld = new.iter().map(|one| &one.view).filter(is_withheld);
            awaited.extend(
                withheld.map(|view| (view.name.clone(), format!("{} {}", id.kind, id.name))),
            );
        }
        Ok(awaited)
    }

    /// Returns the objects that select the pods of a staged workload: now, or as one of its revisions has them.
    fn selecting_objects(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
    ) -> BTreeSet<TemplateKey> {
        let (own, namespace) = (&snapshot.rollout.own, key.namespace().unwrap_or_default());
        let status = own.stored.as_ref().and_then(|one| one.status.as_ref());
        let mut found: BTreeSet<_> = (snapshot.template.iter())
            .flat_map(|one| self.selectors.selecting(namespace, one))
            .collect();
        for objects in (status.iter())
            .flat_map(|one| [one.stable_revision, one.revision].map(|number| one.objects(number)))
        {
            let stored =
                |object: &RevisionObject| Some(&own.snapshots.get(&object.snapshot)?.object);
            let Some(workload) = objects.first().and_then(stored) else {
                continue;
            };
            let selects = |one: &&RevisionObject| {
                selects_pods(&one.group, &one.kind)
                    && stored(one)
                        .and_then(attachment::of)
                        .is_some_and(|one| one.applies_to(workload))
            };
            let listed = (objects.iter().filter(selects))
                .map(|one| TemplateId::new(&one.group, &one.kind, &one.namespace, &one.name));
            found.extend(
                self.keys_of(listed)
                    .into_iter()
                    .chain(self.selectors.selecting(namespace, workload)),
            );
        }
        found
    }

    /// Returns the objects of the stable revision while the template is rolled back. Their edits go out on that revision's pods.
    fn stable_dependencies(&self, snapshot: &Snapshot<'_>) -> Vec<TemplateKey> {
        let own = &snapshot.rollout.own;
        let is_rejected = |template| own.has_rejected(&snapshot.content_of(template));
        let status = (own.stored.iter().flat_map(|one| &one.status))
            .filter(|_| snapshot.template.is_some_and(is_rejected));
        let objects = status
            .flat_map(|one| one.objects(one.stable_revision))
            .filter(|one| !selects_pods(&one.group, &one.kind));
        self.keys_of(
            objects.map(|one| TemplateId::new(&one.group, &one.kind, &one.namespace, &one.name)),
        )
    }

    /// Reads the objects that a template references or that select its pods, for its rollout. They count whether or not the policy has `propagateDeps`.
    pub(crate) fn read_rollout_dependencies(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
    ) -> Result<Vec<Dependency>, StatusError> {
        if snapshot.binding.as_ref().and_then(strategy_name).is_none() {
            return Ok(Vec::new());
        }
        let (table, mut dependencies) = (self.registry.table(), Vec::new());
        let mut all = self.selecting_objects(key, snapshot);
        all.extend(self.dependencies.dependencies_of(key));
        all.extend(self.stable_dependencies(snapshot));
        for referenced in all
            .iter()
            .filter(|other| !other.name().is_empty() && *other != key)
        {
            let kind = table.find_resource(&referenced.resource);
            let Some(kind) = kind.filter(|kind| is_staged_kind(&kind.api_version(), kind.kind))
            else {
                continue;
            };
            let mut content = self
                .read_for_rendering(referenced)?
                .map(|(object, rendering)| {
                    let (_, interpreter) = self.interpreter(kind, &object);
                    Content::of(
                        &object,
                        &rendering.inputs,
                        &interpreter,
                        &rendering.overrides,
                    )
                });
            // An object enters the revisions unstaged, so it must not carry a change that its own rollout holds back.
            let id = id_of(kind, referenced);
            let is_entering = (snapshot
                .rollout
                .own
                .stored
                .iter()
                .flat_map(|one| &one.status))
            .all(|status| {
                let mut listed = status.objects(status.revision).iter();
                selects_pods(&id.group, &id.kind)
                    && listed.all(|one| (&one.kind, &one.name) != (&id.kind, &id.name))
            });
            if is_entering && content.is_some() {
                content = self.stable_content(kind, referenced)?.or(content);
            }
            let is_shared = self.rollout_index.dependents_of(&id).len() > 1;
            let is_in_motion = snapshot.rollout.own.is_in_motion();
            let works = (is_in_motion || is_shared)
                .then(|| self.locate(kind, referenced))
                .transpose()?
                .filter(|(_, binding)| is_in_motion || binding.as_ref().is_some_and(is_unsettled))
                .map(|(keys, _)| self.works(&keys))
                .transpose()?;
            dependencies.push(Dependency {
                is_shared,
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
    pub(crate) fn staged_dependents(&self, key: &TemplateKey) -> Vec<TemplateKey> {
        self.staged_id(key)
            .map_or_default(|id| self.keys_of(self.rollout_index.dependents_of(&id)))
    }

    /// Returns the dependencies that a template's rollout includes.
    pub(crate) fn staged_dependencies(&self, key: &TemplateKey) -> Vec<TemplateKey> {
        self.staged_id(key)
            .map_or_default(|id| self.keys_of(self.rollout_index.dependencies_of(&id)))
    }
}
