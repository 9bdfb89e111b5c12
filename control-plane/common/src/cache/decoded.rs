//! Decodes the objects of a resource once per change. They are read from the store, so a write applies to the very next
//! decision.

use std::{collections::HashMap, sync::Arc};

use evenkeel_store::{ListQuery, Object, Resource, Revision, Scope, Store};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

/// Decoded objects by path, each with the revision that it was decoded from.
type ByPath<T> = HashMap<Arc<str>, (Revision, Arc<T>)>;

/// The decoded objects of one resource.
pub struct DecodedCache<T>(Mutex<ByPath<T>>);

impl<T> Default for DecodedCache<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: DeserializeOwned> DecodedCache<T> {
    /// Decodes one object, which stays until [`forget`](Self::forget).
    pub fn one(&self, object: &Object) -> serde_json::Result<Arc<T>> {
        if let Some((revision, known)) = self.0.lock().get(&object.key.path)
            && *revision == object.revision
        {
            return Ok(Arc::clone(known));
        }
        let decoded = Arc::new(serde_json::from_slice(&object.json)?);
        let entry = (object.revision, Arc::clone(&decoded));
        self.0.lock().insert(Arc::clone(&object.key.path), entry);
        Ok(decoded)
    }

    pub fn forget(&self, object: &Object) {
        self.0.lock().remove(&object.key.path);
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
        let objects = listing.map_or_default(|listing| listing.objects);
        let mut decoded = self.0.lock();
        let mut before = std::mem::take(&mut *decoded);
        let current = objects.iter().map(|object| {
            let known = before.remove(&object.key.path);
            let entry = known
                .filter(|(revision, _)| *revision == object.revision)
                .unwrap_or_else(|| (object.revision, Arc::new(decode(object))));
            decoded.insert(Arc::clone(&object.key.path), entry.clone());
            entry.1
        });
        current.collect()
    }
}
