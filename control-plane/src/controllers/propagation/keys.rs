//! Locates the binding and the Works of a template.
//!
//! They have Karmada's names wherever those are valid and free, so that Karmada's tools find them. Otherwise they have
//! [`names::unique_name`]. An object that exists keeps its name.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_api::{kind::Kind, status::Failure};
use evenkeel_propagation::{binding::references, template::group_of};
use evenkeel_shared::{binding::ResourceBinding, names, work::Work};
use evenkeel_store::Key;

use super::{Controller, decode, index::TemplateKey};

/// The kind and key of a template's binding, and the possible names of its Works.
pub(super) struct Place {
    pub kind: Arc<Kind>,
    pub binding: Key,
    /// The name that Karmada would give to the Works.
    usual_work: String,
    unique: String,
}

/// The Works of a template.
#[derive(Default)]
pub(super) struct FoundWorks {
    pub own: BTreeMap<String, Work>,
    /// The clusters in which another template's Work has Karmada's name.
    pub name_taken: BTreeSet<String>,
}

impl Controller {
    /// Returns where the binding of a template is or would be, and the binding if it exists.
    pub(super) fn locate(
        &self,
        template: &Kind,
        key: &TemplateKey,
    ) -> Result<(Place, Option<ResourceBinding>), Failure> {
        let (namespace, name) = (key.namespace().unwrap_or_default(), key.name());
        let kind = match key.namespace() {
            Some(_) => &self.kinds.bindings,
            None => &self.kinds.cluster_bindings,
        };
        let key_of = |name: &str| Key::new(kind.resource(), key.namespace(), name);
        let is_own = |binding: &ResourceBinding| {
            let resource = &binding.spec.resource;
            (
                group_of(&resource.api_version),
                &*resource.kind,
                &*resource.name,
            ) == (template.group, template.kind, name)
        };
        let usual = names::binding_name(template.kind, name);
        let unique = names::unique_name(template.group, template.kind, namespace, name);
        let (chosen, binding) = match self.binding(&key_of(&unique))?.filter(is_own) {
            Some(binding) => (&unique, Some(binding)),
            None => match self.binding(&key_of(&usual))? {
                Some(binding) if is_own(&binding) => (&usual, Some(binding)),
                None if names::is_valid(&usual) => (&usual, None),
                _ => (&unique, None),
            },
        };
        let place = Place {
            kind: Arc::clone(kind),
            binding: key_of(chosen),
            usual_work: names::work_name(template.kind, name, namespace),
            unique,
        };
        Ok((place, binding))
    }

    pub(super) fn binding(&self, key: &Key) -> Result<Option<ResourceBinding>, Failure> {
        let object = self.store.get(key);
        object.map(|object| decode(&object.json)).transpose()
    }

    /// Returns the Works of a binding.
    pub(super) fn works(&self, place: &Place) -> Result<FoundWorks, Failure> {
        let namespace = place.binding.namespace().unwrap_or_default();
        let owners = [place.binding.name(), &place.unique].map(|name| references(namespace, name));
        let mut found = FoundWorks::default();
        for name in [&place.usual_work, &place.unique] {
            for cluster in self.index.clusters(name) {
                let Some(object) = self.store.get(&self.work_key(&cluster, name)) else {
                    continue;
                };
                let work: Work = decode(&object.json)?;
                let annotation = |key: &String| work.metadata.annotations.as_ref()?.get(key);
                let names_it = |owner: &BTreeMap<String, String>| {
                    owner
                        .iter()
                        .all(|(key, value)| annotation(key) == Some(value))
                };
                if owners.iter().any(names_it) {
                    found.own.insert(cluster.to_string(), work);
                } else {
                    found.name_taken.insert(cluster.to_string());
                }
            }
        }
        Ok(found)
    }
}
