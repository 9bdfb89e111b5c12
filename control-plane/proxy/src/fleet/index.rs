//! Keeps the [`Placements`] of the namespaces that users ask about, so that a request decodes only the bindings that have changed.

use std::{collections::HashMap, sync::Arc, time::Duration};

use evenkeel_runtime::off_worker_thread;
use evenkeel_store::{Key, ListQuery, Object, Resource, Revision, Scope, Store};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::placed::{PlacedObject, Placements};

/// How long a namespace stays in the index after its last request.
const LIFETIME: Duration = Duration::from_mins(10);

pub(crate) struct PlacementIndex {
    store: Store,
    /// The namespaces, each with the time of its last request. The empty name stands for all.
    namespaces: Mutex<HashMap<String, (Instant, Slot)>>,
}

type Slot = Arc<Mutex<Decoded>>;

#[derive(Default)]
struct Decoded {
    /// The number of bindings and their highest revision. Every change alters one of the two.
    stamp: (usize, Option<Revision>),
    bindings: HashMap<Key, (Revision, Option<PlacedObject>)>,
    placements: Arc<Placements>,
}

impl PlacementIndex {
    pub(crate) fn new(store: Store) -> Self {
        Self {
            store,
            namespaces: Mutex::default(),
        }
    }

    /// Returns the placements of a namespace, or of all if it is empty.
    pub(crate) fn read(&self, namespace: &str) -> Arc<Placements> {
        let resource = Resource::new("work.karmada.io", "resourcebindings");
        let scope = if namespace.is_empty() {
            Scope::all(resource)
        } else {
            Scope::namespace(resource, namespace)
        };
        let listing = self.store.list(&scope, &ListQuery::default(), &|_| true);
        let bindings = listing.map_or_default(|listing| listing.objects);
        if bindings.is_empty() {
            return Arc::default();
        }
        let stamp = (
            bindings.len(),
            bindings.iter().map(|one| one.revision).max(),
        );
        let slot = self.slot(namespace);
        if let Some(known) = slot.try_lock().filter(|known| known.stamp == stamp) {
            return Arc::clone(&known.placements);
        }
        off_worker_thread(|| {
            let mut decoded = slot.lock();
            if decoded.stamp != stamp {
                decoded.update(&bindings);
                decoded.stamp = stamp;
            }
            Arc::clone(&decoded.placements)
        })
    }

    fn slot(&self, namespace: &str) -> Slot {
        let (mut namespaces, now) = (self.namespaces.lock(), Instant::now());
        namespaces.retain(|_, (used, _)| now - *used < LIFETIME);
        let (used, slot) =
            (namespaces.entry(namespace.to_owned())).or_insert_with(|| (now, Arc::default()));
        *used = now;
        Arc::clone(slot)
    }
}

impl Decoded {
    fn update(&mut self, bindings: &[Arc<Object>]) {
        let mut earlier = std::mem::take(&mut self.bindings);
        for binding in bindings {
            let known = (earlier.remove(&binding.key))
                .filter(|(revision, _)| *revision == binding.revision);
            let current = known.unwrap_or_else(|| (binding.revision, PlacedObject::of(binding)));
            self.bindings.insert(binding.key.clone(), current);
        }
        let objects = self.bindings.values().flat_map(|(_, object)| object);
        self.placements = Arc::new(Placements::of(objects));
    }
}
