//! Finds the PlacementRestrictions of a namespace. They are read from the store, so a new one applies to the very next decision.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use evenkeel_propagation::restriction::{Restriction, Restrictions};
use evenkeel_store::{Key, ListQuery, Resource, Revision, Scope, Store};
use parking_lot::Mutex;

/// Returns the store's resource for PlacementRestrictions.
pub fn resource() -> Resource {
    Resource::new("policy.evenkeel.io", "placementrestrictions")
}

/// A restriction with the revision that it was decoded from.
type Decoded = (Revision, Arc<Restriction>);

/// The decoded restrictions by name.
#[derive(Default)]
pub struct RestrictionCache(Mutex<HashMap<Arc<str>, Decoded>>);

impl RestrictionCache {
    /// Returns the restrictions that select a namespace. Cluster-scoped objects, whose namespace is empty, have none.
    pub fn of_namespace(&self, store: &Store, namespace: &str) -> Restrictions {
        let listing = store.list(&Scope::all(resource()), &ListQuery::default(), &|_| true);
        let objects = listing.map(|listing| listing.objects).unwrap_or_default();
        if objects.is_empty() || namespace.is_empty() {
            return Restrictions::default();
        }
        let stored = store.get(&Key::new(Resource::new("", "namespaces"), None, namespace));
        let labels = stored.iter().flat_map(|stored| &stored.attributes.labels);
        let labels: BTreeMap<_, _> = labels
            .map(|(key, value)| (key.to_string(), value.to_string()))
            .collect();
        let mut decoded = self.0.lock();
        if decoded.len() > objects.len() {
            decoded.clear();
        }
        let mut selecting = Vec::new();
        for object in objects {
            let decode = || {
                (
                    object.revision,
                    Arc::new(Restriction::decode(object.key.name(), &object.json)),
                )
            };
            let entry = decoded
                .entry(Arc::clone(&object.key.path))
                .or_insert_with(decode);
            if entry.0 != object.revision {
                *entry = decode();
            }
            if entry.1.selects(&labels) {
                selecting.push(Arc::clone(&entry.1));
            }
        }
        Restrictions(selecting)
    }
}
