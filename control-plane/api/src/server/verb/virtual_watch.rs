//! Watches of virtual resources. A change marks its source as dirty. The source's objects are then recomputed and compared with
//! those last sent to the client, so all changes between two recomputations are coalesced into one event.

use std::{
    collections::{BTreeSet, HashMap},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use evenkeel_store::{Event, EventKind, Key, ListQuery, Object, Revision, Scope, Store};
use serde_json::json;
use tokio::{
    sync::broadcast::{Receiver, error::RecvError},
    time::Instant,
};

use super::virtual_read;
use crate::{
    kind::{Derivation, Kind, Surroundings},
    object::{encode, meta},
};

/// The cooldown after a recomputation, as a multiple of the time that it took.
const SHARE: u32 = 9;
const LONGEST_REST: Duration = Duration::from_secs(10);
/// The number of sources that are recomputed before other tasks may run.
const AT_ONCE: usize = 16;

/// The state of an object that was last sent to the client.
struct Told {
    /// The hash of the content. `None` if the client got it before this watch resumed, so only revisions can be compared.
    hash: Option<u64>,
    /// The object with only its metadata, which suffices to match selectors and to send a DELETED event.
    head: Arc<Object>,
}

/// The state of one watch of a virtual resource: its dirty sources, and the objects that it has sent.
pub(super) struct Looks {
    scope: Scope,
    /// The revision from which the watch resumed. Only objects that changed after it are sent.
    since: Option<Revision>,
    told: HashMap<Key, Vec<Told>>,
    due: BTreeSet<Key>,
    /// Whether all sources are dirty.
    all: bool,
    /// Notifications of changes to inputs other than the sources. `None` if there are no such inputs or the channel has closed.
    ring: Option<Receiver<Option<Key>>>,
    rests_until: Instant,
}

impl Looks {
    /// Creates the state for the sources in `scope`. With `since`, the client already has the state at that revision.
    pub fn new(derivation: &dyn Derivation, scope: Scope, since: Option<Revision>) -> Self {
        let surroundings = derivation.surroundings();
        Self {
            scope,
            since,
            told: HashMap::new(),
            due: BTreeSet::new(),
            // The store's events do not cover changes to other inputs since that revision.
            all: since.is_some() && surroundings.is_some(),
            ring: surroundings.map(Surroundings::subscribe),
            rests_until: Instant::now(),
        }
    }

    /// Returns whether no source is waiting to be recomputed.
    pub fn is_done(&self) -> bool {
        !self.all && self.due.is_empty() && self.ring.as_ref().is_none_or(Receiver::is_empty)
    }

    /// Waits until a source is dirty and the cooldown has passed. This method is cancel safe.
    pub async fn wait(&mut self) {
        while !self.all && self.due.is_empty() {
            let Some(ring) = &mut self.ring else {
                return std::future::pending().await;
            };
            match ring.recv().await {
                Ok(Some(source)) => self.mark(source),
                Ok(None) | Err(RecvError::Lagged(_)) => self.all = true,
                Err(RecvError::Closed) => self.ring = None,
            }
        }
        tokio::time::sleep_until(self.rests_until).await;
    }

    fn mark(&mut self, source: Key) {
        let namespace = self.scope.namespace.as_deref();
        let name = self.scope.name.as_deref();
        if source.resource == self.scope.resource
            && namespace.is_none_or(|namespace| source.namespace() == Some(namespace))
            && name.is_none_or(|name| source.name() == name)
        {
            self.due.insert(source);
        }
    }

    /// Handles a store event of a source. If the source was deleted, returns the DELETED events of its virtual objects.
    pub fn note(&mut self, derivation: &dyn Derivation, kind: &Kind, event: &Event) -> Vec<Event> {
        let source = &event.object.key;
        if event.kind != EventKind::Deleted {
            if let Some(previous) = &event.previous
                && !self.told.contains_key(source)
            {
                // The client has the objects of the previous state, and the new state may no longer yield some of them.
                let known = virtual_read::objects(derivation, kind, previous, None);
                let is_settled = derivation.surroundings().is_none();
                let known = known.iter().map(|object| {
                    let told = told(object, kind);
                    let hash = told.hash.filter(|_| is_settled);
                    Told { hash, ..told }
                });
                self.told.insert(source.clone(), known.collect());
            }
            self.due.insert(source.clone());
            return Vec::new();
        }
        self.due.remove(source);
        let heads = match self.told.remove(source) {
            Some(told) => told.into_iter().map(|told| told.head).collect(),
            None => virtual_read::objects(derivation, kind, &event.object, None),
        };
        if let Some(surroundings) = derivation.surroundings() {
            for head in &heads {
                surroundings.forget(&head.key);
            }
        }
        let heads = heads.into_iter();
        heads.map(|head| gone(&head, event.revision)).collect()
    }

    /// Records the objects that are sent as initial events.
    pub fn begin(&mut self, source: &Key, objects: &[Arc<Object>], kind: &Kind) {
        let known = objects.iter().map(|object| told(object, kind)).collect();
        self.told.insert(source.clone(), known);
    }

    /// Recomputes a batch of dirty sources, and returns events for the objects that differ from what was sent.
    pub fn look(&mut self, store: &Store, derivation: &dyn Derivation, kind: &Kind) -> Vec<Event> {
        let begun = Instant::now();
        if std::mem::take(&mut self.all) {
            // Only existing sources are marked. Deletions arrive as store events.
            if let Ok(listing) = store.list(&self.scope, &ListQuery::default(), &|_| true) {
                let keys = listing.objects.iter().map(|object| object.key.clone());
                self.due.extend(keys);
            }
        }
        let mut events = Vec::new();
        for _ in 0..AT_ONCE {
            let Some(source) = self.due.pop_first() else {
                break;
            };
            if let Some(object) = store.get(&source) {
                self.compare(store.revision(), derivation, kind, &object, &mut events);
            }
        }
        let rest = begun.elapsed().saturating_mul(SHARE).min(LONGEST_REST);
        self.rests_until = Instant::now() + rest;
        events
    }

    fn compare(
        &mut self,
        now: Revision,
        derivation: &dyn Derivation,
        kind: &Kind,
        source: &Object,
        events: &mut Vec<Event>,
    ) {
        let known = self.told.remove(&source.key);
        // If this source's objects were sent before, any object that was not among them is new.
        let is_new = known.is_some();
        let mut known = known.unwrap_or_default();
        let mut now_told = Vec::new();
        for object in virtual_read::objects(derivation, kind, source, Some(now)) {
            let place = known.iter().position(|told| told.head.key == object.key);
            let before = place.map(|place| known.swap_remove(place));
            let told = told(&object, kind);
            // The client of a resumed watch already has the objects that have not changed since then.
            let is_old = self.since.is_some_and(|since| object.revision <= since);
            let is_known = match &before {
                Some(known) if known.hash.is_some() => known.hash == told.hash,
                Some(_) => is_old,
                None => is_old && !is_new,
            };
            now_told.push(told);
            if is_known {
                continue;
            }
            let was_there = self.since.is_some_and(|since| source.created <= since);
            let change = match before {
                None if is_new || !was_there => EventKind::Added,
                _ => EventKind::Modified,
            };
            events.push(Event {
                kind: change,
                revision: object.revision,
                object,
                previous: before.map(|told| told.head),
            });
        }
        for told in known {
            if let Some(surroundings) = derivation.surroundings() {
                surroundings.forget(&told.head.key);
            }
            events.push(gone(&told.head, source.revision));
        }
        self.told.insert(source.key.clone(), now_told);
    }
}

fn gone(head: &Object, revision: Revision) -> Event {
    Event {
        kind: EventKind::Deleted,
        object: Arc::new(head.at(revision)),
        previous: None,
        revision,
    }
}

fn told(object: &Object, kind: &Kind) -> Told {
    let mut hasher = DefaultHasher::new();
    object.body().hash(&mut hasher);
    let metadata = encode::decode(object, kind)["metadata"].take();
    let mut head = json!({ "metadata": metadata });
    meta::remove(&mut head, "managedFields");
    let body = encode::encode(&head, kind);
    Told {
        hash: Some(hasher.finish()),
        head: Arc::new(Object::assemble(
            object.key.clone(),
            body,
            object.revision,
            object.created,
        )),
    }
}
