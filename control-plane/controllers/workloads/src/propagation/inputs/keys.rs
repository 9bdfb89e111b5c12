//! Locates the binding and the Works of a template.
//!
//! They have Karmada's names wherever those are valid and free, so that Karmada's tools find them. Otherwise they have
//! [`names::unique_name`]. An object that exists keeps its name.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_api::{kind::Kind, object::encode::without_managed_fields, status::StatusError};
use evenkeel_planner::memory::{TrackedBinding, TrackedWork};
use evenkeel_render::{binding_marks::binding_annotations, template::group_of};
use evenkeel_shared::{binding::ObjectReference, names};
use evenkeel_store::Key;
use serde::de::DeserializeOwned;

use super::{
    Inputs, decode,
    index::{SlimBinding, TemplateKey},
};

/// A template is wide if its binding is larger than this, which it is with a hundred clusters, or with the status of twenty.
const WIDE_BINDING_BYTES: usize = 8 << 10;

/// The kind and key of a template's binding, and the possible names of its Works.
pub(crate) struct BindingKeys {
    pub kind: Arc<Kind>,
    pub binding: Key,
    /// The name that Karmada would give to the Works.
    karmada_work_name: String,
    unique: String,
}

/// The Works of a template.
#[derive(Default)]
pub(crate) struct TemplateWorks {
    pub own: BTreeMap<String, TrackedWork>,
    /// The clusters in which another template's Work has Karmada's name.
    pub name_taken: BTreeSet<String>,
}

impl Inputs {
    /// Returns where the binding of a template is or would be, and the binding if it exists.
    pub(crate) fn locate(
        &self,
        template: &Kind,
        key: &TemplateKey,
    ) -> Result<(BindingKeys, Option<TrackedBinding>), StatusError> {
        self.locate_as(template, key, |binding: &TrackedBinding| {
            &binding.spec.resource
        })
    }

    /// Returns where the binding of a template is or would be. It decodes little, because the binding of a dependency lists all readers.
    pub(crate) fn binding_keys(
        &self,
        template: &Kind,
        key: &TemplateKey,
    ) -> Result<BindingKeys, StatusError> {
        let (keys, _) = self.locate_as(template, key, |binding: &SlimBinding| {
            &binding.spec.resource
        })?;
        Ok(keys)
    }

    fn locate_as<T: DeserializeOwned>(
        &self,
        template: &Kind,
        key: &TemplateKey,
        resource_of: fn(&T) -> &ObjectReference,
    ) -> Result<(BindingKeys, Option<T>), StatusError> {
        let namespace = key.namespace().unwrap_or_default();
        let name = key.name();
        let kind = match key.namespace() {
            Some(_) => &self.kinds.bindings,
            None => &self.kinds.cluster_bindings,
        };
        let key_of = |name: &str| Key::new(kind.resource(), key.namespace(), name);
        let is_own = |binding: &T| {
            let resource = resource_of(binding);
            (
                group_of(&resource.api_version),
                &*resource.kind,
                &*resource.name,
            ) == (template.group, template.kind, name)
        };
        let karmada_name = names::binding_name(template.kind, name);
        let unique = names::unique_name(template.group, template.kind, namespace, name);
        let (chosen, binding) = match self.binding(&key_of(&unique))?.filter(is_own) {
            Some(binding) => (&unique, Some(binding)),
            None => match self.binding(&key_of(&karmada_name))? {
                Some(binding) if is_own(&binding) => (&karmada_name, Some(binding)),
                None if names::is_valid(&karmada_name) => (&karmada_name, None),
                _ => (&unique, None),
            },
        };
        let keys = BindingKeys {
            kind: Arc::clone(kind),
            binding: key_of(chosen),
            karmada_work_name: names::work_name(template.kind, name, namespace),
            unique,
        };
        Ok((keys, binding))
    }

    /// Returns whether a template has many clusters, without decoding anything. Others never wait for admission.
    pub(crate) fn is_wide(&self, kind: &Kind, key: &TemplateKey) -> bool {
        let bindings = match key.namespace() {
            Some(_) => &self.kinds.bindings,
            None => &self.kinds.cluster_bindings,
        };
        let names = [
            names::binding_name(kind.kind, key.name()),
            names::unique_name(
                kind.group,
                kind.kind,
                key.namespace().unwrap_or_default(),
                key.name(),
            ),
        ];
        let read = |name: &String| {
            self.store
                .get(&Key::new(bindings.resource(), key.namespace(), name))
        };
        names
            .iter()
            .filter_map(read)
            .any(|binding| binding.json.len() > WIDE_BINDING_BYTES)
    }

    pub(crate) fn work_key(&self, cluster: &str, name: &str) -> Key {
        let namespace = names::execution_namespace(cluster);
        Key::new(self.kinds.works.resource(), Some(&namespace), name)
    }

    /// Returns the name of a template's Work in a cluster, if it has one.
    pub(crate) fn work_name_in(&self, key: &TemplateKey, cluster: &str) -> Option<String> {
        let namespace = key.namespace().unwrap_or_default();
        let name = key.name();
        let kind = self.kind_of(key)?;
        let names = [
            names::unique_name(kind.group, kind.kind, namespace, name),
            names::work_name(kind.kind, name, namespace),
        ];
        names
            .into_iter()
            .find(|name| self.index.has_work(name, cluster))
    }

    /// Returns the key under which a namespace is reconciled, if it is propagated.
    pub(crate) fn namespace_key(&self, namespace: Option<&str>) -> Option<TemplateKey> {
        let name = namespace.filter(|name| self.propagates_namespace(name))?;
        Some(Key::new(self.kinds.namespaces.resource(), None, name))
    }

    fn binding<T: DeserializeOwned>(&self, key: &Key) -> Result<Option<T>, StatusError> {
        let object = self.store.get(key);
        object
            .map(|object| decode(&without_managed_fields(&object.json)))
            .transpose()
    }

    /// Returns the Works of a binding.
    pub(crate) fn works(&self, keys: &BindingKeys) -> Result<TemplateWorks, StatusError> {
        self.works_with(keys, |json| decode(&without_managed_fields(json)))
    }

    /// Returns the Works of a binding as `read` decodes them. It has to keep their annotations.
    pub(crate) fn works_with(
        &self,
        keys: &BindingKeys,
        read: impl Fn(&[u8]) -> Result<TrackedWork, StatusError>,
    ) -> Result<TemplateWorks, StatusError> {
        let namespace = keys.binding.namespace().unwrap_or_default();
        let owners =
            [keys.binding.name(), &keys.unique].map(|name| binding_annotations(namespace, name));
        let mut found = TemplateWorks::default();
        for name in [&keys.karmada_work_name, &keys.unique] {
            for cluster in self.index.clusters(name) {
                let Some(object) = self.store.get(&self.work_key(&cluster, name)) else {
                    continue;
                };
                let work = read(&object.json)?;
                let annotation = |key: &String| work.metadata.annotations.as_ref()?.get(key);
                let refers_to = |owner: &BTreeMap<String, String>| {
                    owner
                        .iter()
                        .all(|(key, value)| annotation(key) == Some(value))
                };
                if owners.iter().any(refers_to) {
                    found.own.insert(cluster.to_string(), work);
                } else {
                    found.name_taken.insert(cluster.to_string());
                }
            }
        }
        Ok(found)
    }
}
