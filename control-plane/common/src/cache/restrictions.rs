//! Finds the PlacementRestrictions of a namespace. They are read from the store, so a new one applies to the very next decision.

use std::collections::BTreeMap;

use evenkeel_planner::objects::restriction::{Restriction, Restrictions};
use evenkeel_store::{Key, Resource, Store};

use super::decoded::DecodedCache;

/// Returns the store's resource for PlacementRestrictions.
pub fn resource() -> Resource {
    Resource::new("policy.evenkeel.io", "placementrestrictions")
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
        let labels = stored.iter().flat_map(|stored| &stored.attributes.labels);
        let labels: BTreeMap<_, _> = labels
            .map(|(key, value)| (key.to_string(), value.to_string()))
            .collect();
        selecting.retain(|restriction| restriction.selects(&labels));
        Restrictions(selecting)
    }
}
