//! Watches of derived kinds: what changes tells which sources to look at again, and what came of them is compared with what was
//! told before. However often something changes between two looks, it is one event.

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

/// After a look nothing is looked at for so many times as long as it took.
const SHARE: u32 = 9;
const LONGEST_REST: Duration = Duration::from_secs(10);
/// Sources that are looked at in one go: others wait meanwhile.
const AT_ONCE: usize = 16;

/// What a watcher was told of an object.
struct Told {
    /// `None`: what its client was told when the watch went on, which only the revision tells.
    hash: Option<u64>,
    /// Its metadata alone: enough to say that it went, and to whom.
    head: Arc<Object>,
}

/// What a watch of a derived kind has to look at, and what it told.
pub(super) struct Looks {
    scope: Scope,
    /// A watch that goes on where another one ended tells what became what it is since then.
    since: Option<Revision>,
    told: HashMap<Key, Vec<Told>>,
    due: BTreeSet<Key>,
    /// Everything is due.
    all: bool,
    /// What beside the sources changes; `None`: nothing does, or no more.
    ring: Option<Receiver<Option<Key>>>,
    rests_until: Instant,
}

impl Looks {
    /// Of the sources in a scope. `since`: its client knows the state at that revision; else it is told everything.
    pub fn new(derivation: &dyn Derivation, scope: Scope, since: Option<Revision>) -> Self {
        let surroundings = derivation.surroundings();
        Self {
            scope,
            since,
            told: HashMap::new(),
            due: BTreeSet::new(),
            // What changed of the surroundings since then is not among the store's events.
            all: since.is_some() && surroundings.is_some(),
            ring: surroundings.map(Surroundings::subscribe),
            rests_until: Instant::now(),
        }
    }

    /// Whether nothing is left to look at.
    pub fn is_done(&self) -> bool {
        !self.all && self.due.is_empty() && self.ring.as_ref().is_none_or(Receiver::is_empty)
    }

    /// Until there is something to look at and it is time to. Nothing is lost when the future is dropped.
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

    /// Takes note of what happened to a source. What was made of one that is gone went with it: these are the events of that.
    pub fn note(&mut self, derivation: &dyn Derivation, kind: &Kind, event: &Event) -> Vec<Event> {
        let source = &event.object.key;
        if event.kind != EventKind::Deleted {
            if let Some(previous) = &event.previous
                && !self.told.contains_key(source)
            {
                // The client knows what was made of it then: some of that may not be made any more.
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

    /// Remembers what a client is told at the start.
    pub fn begin(&mut self, source: &Key, objects: &[Arc<Object>], kind: &Kind) {
        let known = objects.iter().map(|object| told(object, kind)).collect();
        self.told.insert(source.clone(), known);
    }

    /// Looks at some of what is due. What was told before and is the same is not told again.
    pub fn look(&mut self, store: &Store, derivation: &dyn Derivation, kind: &Kind) -> Vec<Event> {
        let begun = Instant::now();
        if std::mem::take(&mut self.all) {
            // Of what is there now; what went is told by the store.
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
        // What was not told of a source of which something was is new.
        let is_new = known.is_some();
        let mut known = known.unwrap_or_default();
        let mut now_told = Vec::new();
        for object in virtual_read::objects(derivation, kind, source, Some(now)) {
            let place = known.iter().position(|told| told.head.key == object.key);
            let before = place.map(|place| known.swap_remove(place));
            let told = told(&object, kind);
            // The client of a watch that goes on knows what is as old as that.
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
