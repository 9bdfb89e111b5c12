//! Virtual resources, whose objects are computed from stored objects on each read and are never stored.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
};

use evenkeel_store::{Key, Object, Resource, Revision};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::broadcast;

/// Computes the objects of a virtual resource from stored source objects. A virtual object is in the namespace of its source,
/// and disappears with it. Clients can read and watch it, but cannot write it.
pub trait VirtualResource: Send + Sync {
    /// Returns the resource of the source objects, which must have the same scope.
    fn source(&self) -> Resource;

    /// Returns the name of the source of the virtual object called `name`.
    fn source_name<'n>(&self, name: &'n str) -> &'n str {
        name
    }

    /// Computes the virtual objects of a source, or of the last state of a deleted source. Each is a whole object whose name
    /// [`source_name`](Self::source_name) maps back to the source. The server sets the namespace and resourceVersion.
    fn derive(&self, source: &Object) -> Vec<Value>;

    /// Returns whether the resource supports the `watch` verb.
    fn is_watched(&self) -> bool {
        true
    }

    /// Returns the change tracker for inputs other than the source, or `None` if objects depend only on their source.
    fn surroundings(&self) -> Option<&ChangeTracker> {
        None
    }
}

/// The number of notifications by which a watcher may lag before it has to recompute all objects.
const CHANNEL_CAPACITY: usize = 1024;
/// The most objects whose revision is tracked. At this limit the map is cleared, and all objects get a new revision.
const MAX_TRACKED_OBJECTS: usize = 100_000;

/// Notifies the watchers of a virtual resource that an input other than the source has changed. It also tracks the revision at
/// which each virtual object last changed, because the source's revision does not reflect such changes.
pub struct ChangeTracker {
    sender: broadcast::Sender<Option<Key>>,
    last_changed: Mutex<HashMap<Key, (u64, Revision)>>,
}

impl Default for ChangeTracker {
    fn default() -> Self {
        Self {
            sender: broadcast::Sender::new(CHANNEL_CAPACITY),
            last_changed: Mutex::default(),
        }
    }
}

impl ChangeTracker {
    /// Returns whether any watch is subscribed to changes.
    pub fn is_watched(&self) -> bool {
        self.sender.receiver_count() > 0
    }

    /// Notifies watchers that the objects computed from `source` may have changed.
    pub fn changed(&self, source: Key) {
        // Sending fails only if there are no watchers.
        let _ = self.sender.send(Some(source));
    }

    /// Notifies watchers that any object may have changed.
    pub fn all_changed(&self) {
        let _ = self.sender.send(None);
    }

    /// Subscribes to the keys of sources whose objects may have changed. `None` means all sources.
    pub(crate) fn subscribe(&self) -> broadcast::Receiver<Option<Key>> {
        self.sender.subscribe()
    }

    /// Returns the revision at which the object was first observed with this content, or `now` if the content is new.
    pub(crate) fn last_changed(&self, key: &Key, json: &[u8], now: Revision) -> Revision {
        let mut hasher = DefaultHasher::new();
        json.hash(&mut hasher);
        let hash = hasher.finish();
        let mut since = self.last_changed.lock();
        if let Some((known_hash, revision)) = since.get(key)
            && *known_hash == hash
        {
            return *revision;
        }
        if since.len() >= MAX_TRACKED_OBJECTS {
            since.clear();
        }
        since.insert(key.clone(), (hash, now));
        now
    }

    pub(crate) fn forget(&self, key: &Key) {
        self.last_changed.lock().remove(key);
    }
}
