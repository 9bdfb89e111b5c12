//! Applies the engine's committed changes to the watch cache.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, atomic::Ordering},
    task::Waker,
};

use bytes::Bytes;

use super::{Cache, Contents};
use crate::{
    Event, EventKind, Handle, Key, Object, Revision, Snapshot,
    encryption::ACTIVE_KEY,
    engine::{Applied, Blob, Sink},
    timeline::TIMELINE,
};

impl Sink for Cache {
    fn apply(&self, changes: Vec<Applied>) -> Vec<Arc<Object>> {
        let mut wakers = Vec::new();
        let mut objects = Vec::with_capacity(changes.len());
        let mut contents = self.contents.write();
        let mut subscribers = self.subscribers.lock();
        for change in changes {
            let Some(event) = contents.apply(change) else {
                continue;
            };
            objects.push(Arc::clone(&event.object));
            subscribers.publish(&event, event.revision, &mut wakers);
            contents.ring.push(event);
        }
        drop(subscribers);
        let revision = contents.revision;
        self.published.store(revision.0, Ordering::Release);
        drop(contents);
        self.events
            .fetch_add(objects.len() as u64, Ordering::Relaxed);
        self.reached.send_replace(revision);
        wakers.into_iter().for_each(Waker::wake);
        objects
    }

    fn progress(&self, revision: Revision) {
        let mut contents = self.contents.write();
        if revision <= contents.revision {
            return;
        }
        contents.revision = revision;
        self.published.store(revision.0, Ordering::Release);
        drop(contents);
        self.reached.send_replace(revision);
    }

    fn set_blob(&self, name: Blob, value: Option<Bytes>) {
        let is_timeline = matches!(&name, Blob::State(name) if &**name == TIMELINE);
        match value {
            Some(value) => self.blobs.write().insert(name, value),
            None => self.blobs.write().remove(&name),
        };
        if is_timeline {
            self.decode_timeline();
        }
    }

    fn replace(&self, objects: Vec<Arc<Object>>, blobs: Vec<(Blob, Bytes)>, revision: Revision) {
        self.set_blobs(blobs);
        let changes = self.contents.read().diff(objects, revision);
        // Only the engine applies durable changes, and its calls are sequential, so the diff is still valid.
        self.apply(changes);
        self.progress(revision);
        self.contents.write().discard_history(revision);
    }

    fn snapshot(&self) -> Snapshot {
        let contents = self.contents.read();
        let mut states = self.states();
        let active_key = states
            .extract_if(.., |(name, _)| &**name == ACTIVE_KEY)
            .next();
        Snapshot {
            revision: contents.revision,
            floor: contents.deletions.floor(),
            objects: contents
                .objects
                .values()
                .flat_map(BTreeMap::values)
                .cloned()
                .collect(),
            deletions: contents.deletions.all(),
            states,
            key_id: active_key.map(|(_, id)| String::from_utf8_lossy(&id).into()),
        }
    }
}

impl Contents {
    /// Applies one change and returns its event, or `None` for the deletion of an object that is not cached.
    fn apply(&mut self, change: Applied) -> Option<Arc<Event>> {
        let event = match change {
            Applied::Put(object) => {
                self.renewed.remove(&object.key);
                self.revision = object.revision;
                let previous = self.pack_and_put(Arc::clone(&object));
                let previous = previous.as_ref().map(Handle::object);
                Event {
                    kind: match previous {
                        Some(_) => EventKind::Modified,
                        None => EventKind::Added,
                    },
                    revision: object.revision,
                    object,
                    previous,
                }
            }
            Applied::Delete { key, revision } => {
                self.renewed.remove(&key);
                self.revision = revision;
                let previous = self.remove(&key)?.object();
                let object = Arc::new(previous.at(revision));
                self.deletions.push(Arc::clone(&object));
                Event {
                    kind: EventKind::Deleted,
                    object,
                    previous: Some(previous),
                    revision,
                }
            }
        };
        Some(Arc::new(event))
    }

    /// Computes the changes that turn the cache into `objects`: the last change of each object in revision order, then the
    /// deletions. The real revisions of the deletions are unknown, so they get `revision`.
    fn diff(&self, objects: Vec<Arc<Object>>, revision: Revision) -> Vec<Applied> {
        let mut deleted: HashSet<&Key> = self
            .objects
            .values()
            .flat_map(BTreeMap::values)
            .map(Handle::key)
            .collect();
        let mut puts = Vec::new();
        for object in objects {
            deleted.remove(&object.key);
            let cached = self.find(&object.key);
            if cached.is_none_or(|cached| cached.revision() < object.revision) {
                puts.push(object);
            }
        }
        puts.sort_by_key(|object| object.revision);
        let deletions = deleted.into_iter().map(|key| Applied::Delete {
            key: key.clone(),
            revision,
        });
        puts.into_iter()
            .map(Applied::Put)
            .chain(deletions)
            .collect()
    }

    /// Discards the history before `revision`. Lists and watches from older revisions then fail with Expired.
    fn discard_history(&mut self, revision: Revision) {
        self.ring.clear(revision);
        self.deletions.clear(revision);
    }
}
