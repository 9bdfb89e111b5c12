//! Counts the applied objects of all Works, so that the end of a reconcile costs the same however many Works there are.

use std::{
    collections::HashMap,
    hash::{BuildHasher, Hash, RandomState},
};

use crate::deliver::{
    member::rest::RestMapping, object::manifest::ObjectKey, report::applied::AppliedObject,
};

/// The number of applied objects: in all, by kind and by key.
#[derive(Default)]
pub(crate) struct Census {
    pub total: usize,
    pub autoscaled: usize,
    pub custom: usize,
    kinds: HashMap<RestMapping, usize>,
    /// The number of Works that applied an object, by the hash of its key.
    owners: HashMap<u64, usize>,
    hasher: RandomState,
}

fn decrement<K: Eq + Hash>(counts: &mut HashMap<K, usize>, key: &K) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => {
            counts.remove(key);
        }
    }
}

impl Census {
    pub(crate) fn add(&mut self, objects: &[(ObjectKey, AppliedObject)]) {
        for (key, applied) in objects {
            self.total += 1;
            self.custom += usize::from(applied.custom.is_some());
            self.autoscaled += usize::from(applied.autoscaled);
            *self.kinds.entry(applied.mapping.clone()).or_default() += 1;
            *self.owners.entry(self.hasher.hash_one(key)).or_default() += 1;
        }
    }

    /// Takes out objects that were added.
    pub(crate) fn remove(&mut self, objects: &[(ObjectKey, AppliedObject)]) {
        for (key, applied) in objects {
            self.total -= 1;
            self.custom -= usize::from(applied.custom.is_some());
            self.autoscaled -= usize::from(applied.autoscaled);
            decrement(&mut self.kinds, &applied.mapping);
            decrement(&mut self.owners, &self.hasher.hash_one(key));
        }
    }

    pub(crate) fn kinds(&self) -> impl Iterator<Item = &RestMapping> {
        self.kinds.keys()
    }

    /// Returns `false` if at most one Work applied the object.
    pub(crate) fn may_be_contested(&self, key: &ObjectKey) -> bool {
        let owners = self.owners.get(&self.hasher.hash_one(key));
        owners.is_some_and(|owners| *owners > 1)
    }
}
