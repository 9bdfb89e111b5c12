//! Decodes the objects of a small resource once per change. They are read from the store, so a write applies to the very next
//! decision.

use std::{collections::HashMap, sync::Arc};

use evenkeel_store::{ListQuery, Object, Resource, Revision, Scope, Store};
use parking_lot::Mutex;

/// Decoded objects by path, each with the revision that it was decoded from.
type ByPath<T> = HashMap<Arc<str>, (Revision, Arc<T>)>;

/// The decoded objects of one resource.
pub struct DecodedCache<T>(Mutex<ByPath<T>>);

impl<T> Default for DecodedCache<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> DecodedCache<T> {
    /// Returns all objects, sorted by name.
    pub fn all(
        &self,
        store: &Store,
        resource: Resource,
        decode: impl Fn(&Object) -> T,
    ) -> Vec<Arc<T>> {
        let listing = store.list(&Scope::all(resource), &ListQuery::default(), &|_| true);
        let objects = listing.map(|listing| listing.objects).unwrap_or_default();
        let mut decoded = self.0.lock();
        if decoded.len() > objects.len() {
            decoded.clear();
        }
        let current = objects.iter().map(|object| {
            let fresh = || (object.revision, Arc::new(decode(object)));
            let entry = decoded
                .entry(Arc::clone(&object.key.path))
                .or_insert_with(fresh);
            if entry.0 != object.revision {
                *entry = fresh();
            }
            Arc::clone(&entry.1)
        });
        current.collect()
    }
}
