//! A reference-counted interner, which stores each distinct value once under a small id.

use std::{collections::HashMap, hash::Hash, sync::Arc};

/// Counts the references to each value and drops unreferenced values, so memory is bounded by the values in use.
#[derive(Debug)]
pub(crate) struct Interner<T: ?Sized> {
    ids: HashMap<Arc<T>, u32>,
    slots: Vec<Slot<T>>,
    free: Vec<u32>,
}

#[derive(Debug)]
struct Slot<T: ?Sized> {
    value: Option<Arc<T>>,
    references: u32,
}

impl<T: ?Sized> Default for Interner<T> {
    fn default() -> Self {
        Self {
            ids: HashMap::new(),
            slots: Vec::new(),
            free: Vec::new(),
        }
    }
}

impl<T: ?Sized + Eq + Hash> Interner<T> {
    /// Adds a reference to a value and returns its id. Pair with [`Interner::release`].
    pub(crate) fn intern<V>(&mut self, value: V) -> u32
    where
        V: AsRef<T> + Into<Arc<T>>,
    {
        if let Some(id) = self.ids.get(value.as_ref()) {
            self.slots[*id as usize].references += 1;
            return *id;
        }
        let value: Arc<T> = value.into();
        let slot = Slot {
            value: Some(Arc::clone(&value)),
            references: 1,
        };
        let id = if let Some(id) = self.free.pop() {
            self.slots[id as usize] = slot;
            id
        } else {
            self.slots.push(slot);
            u32::try_from(self.slots.len() - 1).unwrap_or(u32::MAX)
        };
        self.ids.insert(value, id);
        id
    }

    /// Removes a reference, and drops the value with the last one.
    pub(super) fn release(&mut self, id: u32) {
        let Some(slot) = self.slots.get_mut(id as usize) else {
            return;
        };
        slot.references = slot.references.saturating_sub(1);
        if slot.references == 0
            && let Some(value) = slot.value.take()
        {
            self.ids.remove(&*value);
            self.free.push(id);
        }
    }

    pub(super) fn get(&self, id: u32) -> Option<&T> {
        self.slots.get(id as usize)?.value.as_deref()
    }

    /// Returns the id of an interned value.
    pub(super) fn find(&self, value: &T) -> Option<u32> {
        self.ids.get(value).copied()
    }

    /// Returns the number of interned values.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.ids.len()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// An id resolves to its value while it is referenced, and unreferenced values are dropped.
        #[test]
        fn ids_name_their_values(steps in prop::collection::vec((0_u8..6, any::<bool>()), 0..80)) {
            let mut interner = Interner::<str>::default();
            let mut held: Vec<(u8, u32)> = Vec::new();
            for (value, release) in steps {
                if release {
                    if let Some(position) = held.iter().position(|(held, _)| *held == value) {
                        interner.release(held.swap_remove(position).1);
                    }
                } else {
                    held.push((value, interner.intern(value.to_string())));
                }
                for (value, id) in &held {
                    let text = value.to_string();
                    prop_assert_eq!(interner.get(*id), Some(text.as_str()));
                    prop_assert_eq!(interner.find(&text), Some(*id));
                }
                let mut distinct: Vec<_> = held.iter().map(|(value, _)| *value).collect();
                distinct.sort_unstable();
                distinct.dedup();
                prop_assert_eq!(interner.len(), distinct.len());
            }
        }
    }
}
