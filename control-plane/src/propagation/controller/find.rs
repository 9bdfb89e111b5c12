//! Reads everything that a decision about one template looks at.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_api::{failure::Failure, kind::Kind};
use evenkeel_shared::{
    binding::{BindingSnapshot, ResourceBinding, TargetCluster},
    work::Work,
};
use evenkeel_store::{Key, Resource};
use serde::Deserialize;
use serde_json::Value;

use super::{Controller, decode, place::Place};
use crate::{
    failover::tasks,
    fleet::Views,
    propagation::{
        binding::{Claim, references},
        decide::{Priority, Snapshot},
        dependencies::dependencies,
        index::TemplateKey,
        policies::Claimed,
        template::{Facts, is_kept_here},
    },
};

/// What was found.
pub(super) struct Found {
    pub template: Option<Value>,
    pub place: Place,
    pub fleet: Views,
    /// The number of the fleet's changes that are in it.
    pub changes: u64,
    /// Everything else; the template and the fleet are to be put in.
    pub rest: Snapshot<'static>,
}

impl Controller {
    /// Everything as it stands now. Nothing is changed by looking.
    pub(super) fn find(&self, kind: &Arc<Kind>, key: &TemplateKey) -> Result<Found, Failure> {
        let namespace = key.namespace().unwrap_or_default();
        let template = match self.store.get(key) {
            Some(object) => Some(decode::<Value>(&object.json)?),
            None => None,
        };
        let facts = template
            .as_ref()
            .map(Facts::of)
            .filter(|facts| !is_kept_here(&facts.namespace));
        let overrides = facts.as_ref().map(|facts| self.overriding(facts));
        let place = Place::of(&self.kinds, kind, key);
        let binding = self.binding(&place)?;
        let claimed = facts
            .as_ref()
            .map(|facts| self.policies.claim(facts, binding.as_ref()));
        let (claim, unread) = match claimed.unwrap_or_default() {
            Claimed::By(claim) => (Some(*claim), None),
            Claimed::Unread(policy) => (None, Some(policy)),
            Claimed::Free => (None, None),
        };
        let awaited = claim.as_ref().map(|claim| self.awaited(claim));
        let served = facts
            .as_ref()
            .zip(claim.as_ref())
            .is_some_and(|(facts, claim)| self.is_served(facts, claim));
        let priority = claim.as_ref().map(|claim| self.priority(claim));
        let required_by = self.required_by(key, binding.as_ref())?;
        let works = self.works(namespace, &place)?;
        // Clusters without a Work have reported nothing of it.
        let returned = self.guard.returned(works.keys());
        let (fleet, changes) = self.fleet.views();
        Ok(Found {
            template,
            place,
            fleet,
            changes,
            rest: Snapshot {
                claim,
                unread,
                awaited: awaited.unwrap_or_default(),
                priority: priority.unwrap_or_default(),
                overrides: overrides.unwrap_or_default(),
                required_by,
                works,
                binding,
                returned,
                defaults: Arc::clone(&self.defaults),
                served,
                ..Snapshot::default()
            },
        })
    }

    pub(super) fn binding(&self, place: &Place) -> Result<Option<ResourceBinding>, Failure> {
        let object = self.store.get(&place.binding);
        object.map(|object| decode(&object.json)).transpose()
    }

    /// What the PriorityClass says that a policy names.
    pub(super) fn priority(&self, claim: &Claim) -> Priority {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Class {
            value: i32,
        }
        let Some(wanted) = &claim.spec.schedule_priority else {
            return Priority::Unset;
        };
        let name = wanted.priority_class_name.as_str();
        let class = self.store.get(&Key::new(priority_classes(), None, name));
        class
            .and_then(|class| serde_json::from_slice::<Class>(&class.json).ok())
            .map_or_else(
                || Priority::NoClass(name.to_owned()),
                |class| Priority::Of(class.value),
            )
    }

    /// The templates that one takes along, as its policy says, or said last.
    pub(super) fn needs_of(
        &self,
        template: Option<&Value>,
        claim: Option<&Claim>,
        standing: Option<&ResourceBinding>,
    ) -> BTreeSet<TemplateKey> {
        let said = standing.is_some_and(|binding| binding.spec.propagate_deps);
        let takes_along = claim.map_or(said, |claim| claim.spec.propagate_deps);
        let Some(template) = template.filter(|_| takes_along) else {
            return BTreeSet::new();
        };
        let table = self.registry.table();
        dependencies(template)
            .into_iter()
            .flatten()
            .filter(|dependency| !dependency.name.is_empty())
            .filter_map(|dependency| {
                let group = dependency.api_version.split_once('/');
                let kind =
                    table.find_kind(group.map_or("", |(group, _)| group), dependency.kind)?;
                let namespace = Some(dependency.namespace.as_str());
                Some(Key::new(kind.resource(), namespace, &dependency.name))
            })
            .collect()
    }

    /// The bindings whose templates need this one, with where they are. What `standing` says is looked at too: after a
    /// start not everything is known yet, and nothing is taken away for that.
    fn required_by(
        &self,
        key: &TemplateKey,
        standing: Option<&ResourceBinding>,
    ) -> Result<Vec<BindingSnapshot>, Failure> {
        let mut dependents = self.needs.dependents(key);
        let standing = standing.map(|binding| binding.spec.required_by.as_slice());
        for known in standing.unwrap_or_default() {
            let namespace = Some(known.namespace.as_str()).filter(|name| !name.is_empty());
            let resource = match namespace {
                Some(_) => self.kinds.bindings.resource(),
                None => self.kinds.cluster_bindings.resource(),
            };
            let key = Key::new(resource, namespace, &known.name);
            if let Some(object) = self.store.get(&key) {
                let table = self.registry.table();
                dependents.extend(self.index.put_binding(&object, &table));
            }
        }
        let mut required = Vec::new();
        for dependent in dependents {
            let Some(object) = self.store.get(&dependent) else {
                continue;
            };
            let template = decode::<Value>(&object.json)?;
            let table = self.registry.table();
            let Some(kind) = table.find_resource(&dependent.resource) else {
                continue;
            };
            let place = Place::of(&self.kinds, kind, &dependent);
            let Some(object) = self.store.get(&place.binding) else {
                continue;
            };
            let binding = decode::<ResourceBinding>(&object.json)?;
            let claim = self.policies.claim(&Facts::of(&template), Some(&binding));
            let needs = self.needs_of(Some(&template), claim.policy(), Some(&binding));
            if !needs.contains(key) {
                continue;
            }
            if binding.metadata.deletion_timestamp.is_none() && !binding.spec.clusters.is_empty() {
                let spec = &binding.spec;
                // A copy that is on its way out needs it until it goes.
                let leaving = tasks::keeping(spec)
                    .filter(|name| spec.clusters.iter().all(|target| target.name != *name))
                    .map(|name| TargetCluster {
                        name: name.to_owned(),
                        ..TargetCluster::default()
                    });
                let mut clusters: Vec<_> = spec.clusters.iter().cloned().chain(leaving).collect();
                clusters.sort_by(|a, b| a.name.cmp(&b.name));
                required.push(BindingSnapshot {
                    namespace: binding.namespace().to_owned(),
                    name: binding.name().to_owned(),
                    clusters,
                });
            }
        }
        required.sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        Ok(required)
    }

    /// The Works of a binding, by cluster.
    fn works(&self, namespace: &str, place: &Place) -> Result<BTreeMap<String, Work>, Failure> {
        let wanted = references(namespace, place.binding.name());
        let mut works = BTreeMap::new();
        for cluster in self.index.clusters(&place.work) {
            let key = self.work_key(&cluster, &place.work);
            let Some(object) = self.store.get(&key) else {
                continue;
            };
            let work: Work = decode(&object.json)?;
            let notes = work.metadata.annotations.as_ref();
            let is_ours = notes.is_some_and(|notes| {
                wanted
                    .iter()
                    .all(|(key, value)| notes.get(key) == Some(value))
            });
            if is_ours {
                works.insert(cluster.to_string(), work);
            }
        }
        Ok(works)
    }
}

/// The store's name for PriorityClasses.
pub(super) fn priority_classes() -> Resource {
    Resource::new("scheduling.k8s.io", "priorityclasses")
}
