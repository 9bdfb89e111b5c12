//! Finds the bindings that need a template in their clusters.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_api::status::StatusError;
use evenkeel_interpreter::Interpreter;
use evenkeel_placement::fleet::ClusterView;
use evenkeel_planner::{
    input::Snapshot,
    memory::{TrackedBinding, TrackedWork},
    objects::binding::{
        InheritedSettings, clusters_keeping_work, is_bound_to, is_suspended,
        propagates_dependencies, runs_pods,
    },
    observe::former::is_rolled_out,
};
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{
    binding::{BindingSnapshot, TargetCluster},
    delivery::Authorship,
};
use evenkeel_store::{Key, Resource};
use serde_json::Value;

use super::{Inputs, decode, index::TemplateKey, references::in_namespace_of};

/// The workloads that depend on a template, and the settings that it inherits from them.
#[derive(Default)]
pub(crate) struct Dependents {
    pub required_by: Vec<BindingSnapshot>,
    pub inherited: InheritedSettings,
    /// The clusters of dependents that have been deleted.
    pub deleted_in: BTreeSet<String>,
    /// The dependents that need the template only until their rollout ends, or until they are orphaned.
    pub rollouts: BTreeSet<TemplateKey>,
}

/// Returns the store's resource for CRDs.
pub(crate) fn crds() -> Resource {
    Resource::new("apiextensions.k8s.io", "customresourcedefinitions")
}

impl Inputs {
    /// Returns the dependents of a template. Those that its binding `current` lists are read too: after a start the index of
    /// dependencies is incomplete, and a former dependent may still have old pods.
    pub(crate) fn dependents(
        &self,
        key: &TemplateKey,
        template: Option<&Value>,
        current: Option<&TrackedBinding>,
        works: &BTreeMap<String, TrackedWork>,
    ) -> Result<Dependents, StatusError> {
        if key.resource == crds() {
            return self.custom_resources(template, works);
        }
        let table = self.registry.table();
        let listed = current.map_or(&[][..], |binding| &binding.spec.required_by);
        let mut candidates = self.dependencies.dependents(key);
        // A rollback needs the dependencies of the stable revision, even if the template no longer names them.
        let mut staged = self.staged_dependents(key);
        // An object that selects their pods is propagated only by a policy.
        staged.retain(|_| template.and_then(super::attachment::of).is_none());
        candidates.extend(staged.iter().cloned());
        for known in listed {
            let namespace = Some(known.namespace.as_str()).filter(|name| !name.is_empty());
            let resource = match namespace {
                Some(_) => self.kinds.bindings.resource(),
                None => self.kinds.cluster_bindings.resource(),
            };
            if let Some(object) = self.store.get(&Key::new(resource, namespace, &known.name)) {
                candidates.extend(self.index.template_of(&object, &table));
            }
        }
        let mut found = Dependents::default();
        let mut live = BTreeSet::new();
        for dependent in candidates {
            let object = self.store.get(&dependent);
            let Some((object, kind)) = object.zip(table.find_resource(&dependent.resource)) else {
                continue;
            };
            let workload = decode::<Value>(&object.json)?;
            let info = TemplateInfo::of(&workload);
            let (keys, binding) = self.locate(kind, &dependent)?;
            let Some(binding) = binding.filter(|binding| {
                binding.metadata.deletion_timestamp.is_none() && is_bound_to(binding, &info)
            }) else {
                continue;
            };
            live.insert(binding.name().to_owned());
            let claim = self.activated(Some(&workload), &info, Some(&binding));
            let claim = claim.unwrap_or_default();
            if !propagates_dependencies(claim.policy(), Some(&binding)) {
                continue;
            }
            let (_, interpreter) = self.interpreter(kind, &workload);
            let rendering = self.rendering(&workload, Authorship::default());
            let overridden = |cluster: &ClusterView| {
                rendering
                    .inputs
                    .overridden(&workload, &rendering.overrides, cluster)
            };
            let is_in_template = self.may_reference(&interpreter, &workload, key);
            let is_referenced = |target: &TargetCluster| {
                if rendering.overrides.is_empty() {
                    return is_in_template || staged.contains(&dependent);
                }
                let is_in = |manifest| {
                    self.may_reference(&interpreter, &in_namespace_of(&workload, manifest), key)
                };
                let cluster = self.fleet.get(&target.name);
                cluster
                    .and_then(|cluster| overridden(&cluster.view))
                    .is_some_and(is_in)
            };
            let (mut clusters, others): (Vec<_>, Vec<_>) =
                clusters_of(&binding).into_iter().partition(is_referenced);
            // A new binding may have taken over Works that its status does not list yet.
            let is_new =
                (binding.status.as_ref()).is_none_or(|status| status.aggregated_status.is_empty());
            let may_have_former_users = clusters.is_empty() || !others.is_empty() || is_new;
            self.withhold_dependency((kind, &dependent, &binding), template, works, &mut clusters)?;
            if may_have_former_users {
                let before = listed.iter().filter(|known| known.name == binding.name());
                let before: Vec<_> = before.flat_map(|known| &known.clusters).collect();
                let works = self.works(&keys)?.own;
                // A cluster has no Work for a moment while a refused deletion is cancelled.
                let replaced = (others.into_iter()).filter(|target| {
                    !works.contains_key(&target.name)
                        && before.iter().any(|had| had.name == target.name)
                });
                for target in replaced {
                    clusters.push(target);
                    found.rollouts.insert(dependent.clone());
                }
                for (name, work) in works {
                    let had = before.iter().copied().find(|had| had.name == name);
                    let names_it = |manifest: &Value| {
                        self.may_reference(
                            &interpreter,
                            &in_namespace_of(&workload, manifest.clone()),
                            key,
                        )
                    };
                    // Old pods may use what the manifest has dropped.
                    let is_used = || {
                        (had.is_some() && !is_rolled_out(&work))
                            || work.spec.workload.manifests.iter().any(names_it)
                    };
                    if clusters.iter().all(|target| target.name != name) && is_used() {
                        clusters.push(had.cloned().unwrap_or_else(|| target(&name)));
                        found.rollouts.insert(dependent.clone());
                    }
                }
                clusters.sort_by(|a, b| a.name.cmp(&b.name));
            }
            if !clusters.is_empty() {
                found.inherited.add(&binding.spec);
                found.required_by.push(BindingSnapshot {
                    namespace: binding.namespace().to_owned(),
                    name: binding.name().to_owned(),
                    clusters,
                });
            }
        }
        // An orphaned workload keeps running, and its binding stays until this one preserves its objects too.
        for known in listed
            .iter()
            .filter(|known| !live.contains(&known.name))
            .collect::<Vec<_>>()
        {
            let key = Key::new(
                self.kinds.bindings.resource(),
                Some(&known.namespace),
                &known.name,
            );
            if self.binding(&key)?.is_some_and(|one| {
                evenkeel_planner::objects::binding::is_orphaned(&one)
                    && one.metadata.deletion_timestamp.is_none()
            }) {
                found.inherited.preserve = true;
                // No other index leads from that binding to this template once its own is gone.
                found.rollouts.extend(
                    (self.store.get(&key)).and_then(|one| self.index.template_of(&one, &table)),
                );
                found.required_by.push(known.clone());
                live.insert(known.name.clone());
            }
        }
        let deleted = listed.iter().filter(|known| !live.contains(&known.name));
        let clusters = deleted.flat_map(|known| &known.clusters);
        found.deleted_in = clusters.map(|target| target.name.clone()).collect();
        found
            .required_by
            .sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        Ok(found)
    }

    /// Returns the clusters in which dispatching is suspended for a workload that uses a template.
    pub(super) fn frozen_in(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
    ) -> Result<BTreeSet<String>, StatusError> {
        let mut frozen = BTreeSet::new();
        if snapshot
            .binding
            .as_ref()
            .is_none_or(|one| runs_pods(&one.spec))
        {
            return Ok(frozen);
        }
        for user in self.presence.suspended(key.namespace().unwrap_or_default()) {
            let binding = self
                .kind_of(&user)
                .map(|kind| self.locate(&kind, &user))
                .transpose()?;
            let Some((binding, template)) = binding
                .and_then(|(_, binding)| binding)
                .zip(snapshot.template)
            else {
                continue;
            };
            // The member may run a manifest that names the template, although the Work no longer does.
            let required = (snapshot
                .binding
                .iter()
                .flat_map(|one| &one.spec.required_by))
            .find(|one| one.name == binding.name());
            let is_required = |name: &str| {
                required.is_some_and(|one| one.clusters.iter().any(|target| target.name == name))
            };
            let is_frozen = |name: &&String| {
                is_suspended(&binding.spec, name)
                    && self.has_work(&user, name)
                    && (is_required(name) || self.may_use((&user, name), key, template))
            };
            frozen.extend(snapshot.works.keys().filter(is_frozen).cloned());
        }
        Ok(frozen)
    }

    /// Returns whether an object references a former or current dependency. While a script fails, it counts as doing so.
    pub(crate) fn may_reference(
        &self,
        interpreter: &Interpreter,
        object: &Value,
        dependency: &TemplateKey,
    ) -> bool {
        let references = self.references_of(interpreter, object).ok();
        references.is_none_or(|references| references.keys.contains(dependency))
    }

    /// Keeps a CRD in the clusters that have it while custom resources of its kind are placed there. One of those stands for
    /// all in `requiredBy`.
    fn custom_resources(
        &self,
        crd: Option<&Value>,
        works: &BTreeMap<String, TrackedWork>,
    ) -> Result<Dependents, StatusError> {
        let mut found = Dependents::default();
        let text = |pointer: &str| crd?.pointer(pointer)?.as_str();
        let table = self.registry.table();
        let served = text("/spec/group").zip(text("/spec/names/kind"));
        let Some(kind) = served.and_then(|(group, kind)| table.find_kind(group, kind)) else {
            return Ok(found);
        };
        let mut by_template = BTreeMap::<TemplateKey, Vec<TargetCluster>>::new();
        for (cluster, template) in self.index.first_of_resource(&kind.resource()) {
            let work = works.get(&*cluster);
            if work.is_some_and(|work| work.metadata.deletion_timestamp.is_none()) {
                by_template
                    .entry(template)
                    .or_default()
                    .push(target(&cluster));
            }
        }
        for (template, clusters) in by_template {
            let (keys, _) = self.locate(kind, &template)?;
            found.required_by.push(BindingSnapshot {
                namespace: template.namespace().unwrap_or_default().to_owned(),
                name: keys.binding.name().to_owned(),
                clusters,
            });
        }
        Ok(found)
    }
}

fn target(cluster: &str) -> TargetCluster {
    TargetCluster {
        name: cluster.to_owned(),
        ..TargetCluster::default()
    }
}

/// Returns the clusters of a binding, with those that it is leaving and that still have its Work.
pub(crate) fn clusters_of(binding: &TrackedBinding) -> Vec<TargetCluster> {
    let reports = binding
        .status
        .iter()
        .flat_map(|status| &status.aggregated_status);
    let leaving =
        clusters_keeping_work(&binding.spec).chain(reports.map(|item| item.cluster_name.as_str()));
    let chosen = binding.spec.clusters.iter();
    let mut clusters: BTreeMap<&str, _> =
        chosen.map(|one| (one.name.as_str(), one.clone())).collect();
    for name in leaving {
        clusters.entry(name).or_insert_with(|| target(name));
    }
    clusters.into_values().collect()
}
