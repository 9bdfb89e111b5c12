//! Finds the PlacementRestrictions of a namespace. They are read from the store, so a new one applies to the very next decision.

use std::collections::BTreeMap;

use evenkeel_planner::objects::restriction::{Restriction, Restrictions};
use evenkeel_store::{Key, Object, Resource, Store};

use super::decoded::DecodedCache;

/// Returns the store's resource for PlacementRestrictions.
pub fn resource() -> Resource {
    Resource::new("policy.evenkeel.io", "placementrestrictions")
}

/// Returns the labels of a Namespace, by which restrictions select it.
pub fn labels_of(namespace: &Object) -> BTreeMap<String, String> {
    let labels = namespace.attributes.labels.iter();
    labels
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect()
}

/// The decoded restrictions by name.
#[derive(Default)]
pub struct RestrictionCache(DecodedCache<Restriction>);

impl RestrictionCache {
    /// Returns the restrictions that select a namespace. Cluster-scoped objects, whose namespace is empty, have none.
    pub fn of_namespace(&self, store: &Store, namespace: &str) -> Restrictions {
        let mut selecting = self.0.all(store, resource(), |object| {
            Restriction::decode(object.key.name(), &object.json)
        });
        if selecting.is_empty() || namespace.is_empty() {
            return Restrictions::default();
        }
        let stored = store.get(&Key::new(Resource::new("", "namespaces"), None, namespace));
        let labels = stored.as_deref().map_or_default(labels_of);
        selecting.retain(|restriction| restriction.selects(&labels));
        Restrictions(selecting)
    }
}
