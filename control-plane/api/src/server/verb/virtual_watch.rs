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
    kind::{ChangeTracker, Kind, VirtualResource},
    object::{encode, meta},
};

/// The cooldown after a recomputation, as a multiple of the time that it took.
const COOLDOWN_FACTOR: u32 = 9;
const MAX_COOLDOWN: Duration = Duration::from_secs(10);
/// The number of sources that are recomputed before other tasks may run.
const BATCH_SIZE: usize = 16;

/// The state of an object that was last sent to the client.
struct SentObject {
    /// The hash of the content. `None` if the client got it before this watch resumed, so only revisions can be compared.
    hash: Option<u64>,
    /// The object with only its metadata, which suffices to match selectors and to send a DELETED event.
    head: Arc<Object>,
}

/// The state of one watch of a virtual resource: its dirty sources, and the objects that it has sent.
pub(super) struct VirtualWatch {
    scope: Scope,
    /// The revision from which the watch resumed. Only objects that changed after it are sent.
    since: Option<Revision>,
    sent: HashMap<Key, Vec<SentObject>>,
    dirty: BTreeSet<Key>,
    /// Whether all sources are dirty.
    all_dirty: bool,
    /// Notifications of changes to inputs other than the sources. `None` if there are no such inputs or the channel has closed.
    changes: Option<Receiver<Option<Key>>>,
    cooldown_until: Instant,
}

impl VirtualWatch {
    /// Creates the state for the sources in `scope`. With `since`, the client already has the state at that revision.
    pub(super) fn new(
        virtual_resource: &dyn VirtualResource,
        scope: Scope,
        since: Option<Revision>,
    ) -> Self {
        let tracker = virtual_resource.surroundings();
        Self {
            scope,
            since,
            sent: HashMap::new(),
            dirty: BTreeSet::new(),
            // The store's events do not cover changes to other inputs since that revision.
            all_dirty: since.is_some() && tracker.is_some(),
            changes: tracker.map(ChangeTracker::subscribe),
            cooldown_until: Instant::now(),
        }
    }

    /// Returns whether no source is waiting to be recomputed.
    pub(super) fn is_idle(&self) -> bool {
        !self.all_dirty
            && self.dirty.is_empty()
            && self.changes.as_ref().is_none_or(Receiver::is_empty)
    }

    /// Waits until a source is dirty and the cooldown has passed. This method is cancel safe.
    pub(super) async fn wait(&mut self) {
        while !self.all_dirty && self.dirty.is_empty() {
            let Some(changes) = &mut self.changes else {
                return std::future::pending().await;
            };
            match changes.recv().await {
                Ok(Some(source)) => self.mark_dirty(source),
                Ok(None) | Err(RecvError::Lagged(_)) => self.all_dirty = true,
                Err(RecvError::Closed) => self.changes = None,
            }
        }
        tokio::time::sleep_until(self.cooldown_until).await;
    }

    fn mark_dirty(&mut self, source: Key) {
        let namespace = self.scope.namespace.as_deref();
        let name = self.scope.name.as_deref();
        if source.resource == self.scope.resource
            && namespace.is_none_or(|namespace| source.namespace() == Some(namespace))
            && name.is_none_or(|name| source.name() == name)
        {
            self.dirty.insert(source);
        }
    }

    /// Handles a store event of a source. If the source was deleted, returns the DELETED events of its virtual objects.
    pub(crate) fn handle_source_event(
        &mut self,
        virtual_resource: &dyn VirtualResource,
        kind: &Kind,
        event: &Event,
    ) -> Vec<Event> {
        let source = &event.object.key;
        if event.kind != EventKind::Deleted {
            if let Some(previous) = &event.previous
                && !self.sent.contains_key(source)
            {
                // The client has the objects of the previous state, and the new state may no longer yield some of them.
                let known = virtual_read::compute_objects(virtual_resource, kind, previous, None);
                let depends_only_on_source = virtual_resource.surroundings().is_none();
                let known = known.iter().map(|object| {
                    let sent_object = sent(object, kind);
                    let hash = sent_object.hash.filter(|_| depends_only_on_source);
                    SentObject {
                        hash,
                        ..sent_object
                    }
                });
                self.sent.insert(source.clone(), known.collect());
            }
            self.dirty.insert(source.clone());
            return Vec::new();
        }
        self.dirty.remove(source);
        let heads = match self.sent.remove(source) {
            Some(sent_object) => sent_object
                .into_iter()
                .map(|sent_object| sent_object.head)
                .collect(),
            None => virtual_read::compute_objects(virtual_resource, kind, &event.object, None),
        };
        if let Some(tracker) = virtual_resource.surroundings() {
            for head in &heads {
                tracker.forget(&head.key);
            }
        }
        let heads = heads.into_iter();
        heads
            .map(|head| deleted_event(&head, event.revision))
            .collect()
    }

    /// Records the objects that are sent as initial events.
    pub(crate) fn record_initial(&mut self, source: &Key, objects: &[Arc<Object>], kind: &Kind) {
        let known = objects.iter().map(|object| sent(object, kind)).collect();
        self.sent.insert(source.clone(), known);
    }

    /// Recomputes a batch of dirty sources, and returns events for the objects that differ from what was sent.
    pub(crate) fn recompute(
        &mut self,
        store: &Store,
        virtual_resource: &dyn VirtualResource,
        kind: &Kind,
    ) -> Vec<Event> {
        let started = Instant::now();
        if std::mem::take(&mut self.all_dirty) {
            // Only existing sources are marked. Deletions arrive as store events.
            if let Ok(listing) = store.list(&self.scope, &ListQuery::default(), &|_| true) {
                let keys = listing.objects.iter().map(|object| object.key.clone());
                self.dirty.extend(keys);
            }
        }
        let mut events = Vec::new();
        for _ in 0..BATCH_SIZE {
            let Some(source) = self.dirty.pop_first() else {
                break;
            };
            if let Some(object) = store.get(&source) {
                self.compare(
                    store.revision(),
                    virtual_resource,
                    kind,
                    &object,
                    &mut events,
                );
            }
        }
        let cooldown = started
            .elapsed()
            .saturating_mul(COOLDOWN_FACTOR)
            .min(MAX_COOLDOWN);
        self.cooldown_until = Instant::now() + cooldown;
        events
    }

    fn compare(
        &mut self,
        now: Revision,
        virtual_resource: &dyn VirtualResource,
        kind: &Kind,
        source: &Object,
        events: &mut Vec<Event>,
    ) {
        let known = self.sent.remove(&source.key);
        // If this source's objects were sent before, any object that was not among them is new.
        let is_new = known.is_some();
        let mut known = known.unwrap_or_default();
        let mut now_sent = Vec::new();
        for object in virtual_read::compute_objects(virtual_resource, kind, source, Some(now)) {
            let index = known
                .iter()
                .position(|sent_object| sent_object.head.key == object.key);
            let before = index.map(|index| known.swap_remove(index));
            let sent_object = sent(&object, kind);
            // The client of a resumed watch already has the objects that have not changed since then.
            let is_old = self.since.is_some_and(|since| object.revision <= since);
            let is_known = match &before {
                Some(known) if known.hash.is_some() => known.hash == sent_object.hash,
                Some(_) => is_old,
                None => is_old && !is_new,
            };
            now_sent.push(sent_object);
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
                previous: before.map(|sent_object| sent_object.head),
            });
        }
        for sent_object in known {
            if let Some(tracker) = virtual_resource.surroundings() {
                tracker.forget(&sent_object.head.key);
            }
            events.push(deleted_event(&sent_object.head, source.revision));
        }
        self.sent.insert(source.key.clone(), now_sent);
    }
}

fn deleted_event(head: &Object, revision: Revision) -> Event {
    Event {
        kind: EventKind::Deleted,
        object: Arc::new(head.at(revision)),
        previous: None,
        revision,
    }
}

fn sent(object: &Object, kind: &Kind) -> SentObject {
    let mut hasher = DefaultHasher::new();
    object.body().hash(&mut hasher);
    let metadata = encode::decode(object, kind)["metadata"].take();
    let mut head = json!({ "metadata": metadata });
    meta::remove(&mut head, "managedFields");
    let body = encode::encode(&head, kind);
    SentObject {
        hash: Some(hasher.finish()),
        head: Arc::new(Object::assemble(
            object.key.clone(),
            body,
            object.revision,
            object.created,
        )),
    }
}
