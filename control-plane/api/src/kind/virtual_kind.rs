//! Objects that are made of stored ones whenever somebody looks, and kept nowhere.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
};

use evenkeel_store::{Key, Object, Resource, Revision};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::broadcast;

/// Makes the objects of a kind out of stored ones. What is made of an object stands in its namespace, and goes when it goes. It
/// can be read and watched, and written by nobody.
pub trait Derivation: Send + Sync {
    /// What they are made of: objects of the same scope.
    fn source(&self) -> Resource;

    /// The name of the object of which one of this name is made.
    fn source_name<'n>(&self, name: &'n str) -> &'n str {
        name
    }

    /// What is made of a stored object, or of the last state of one that is gone: whole objects, each with a name from which
    /// [`source_name`](Self::source_name) leads back. Namespace and revision are filled in.
    fn derive(&self, source: &Object) -> Vec<Value>;

    /// Whether they can be watched.
    fn is_watched(&self) -> bool {
        true
    }

    /// What beside their source has a say in them; `None`: nothing.
    fn surroundings(&self) -> Option<&Surroundings> {
        None
    }
}

/// Changes that watchers may be behind with before they look at everything again.
const BEHIND: usize = 1024;
/// Objects of which it is remembered since when they are as they are. Beyond, all are told once more.
const REMEMBERED: usize = 100_000;

/// Tells watchers of derived objects that something else than the source may have changed them; and remembers since when they
/// are as they are, which no revision of a source says.
pub struct Surroundings {
    ring: broadcast::Sender<Option<Key>>,
    since: Mutex<HashMap<Key, (u64, Revision)>>,
}

impl Default for Surroundings {
    fn default() -> Self {
        Self {
            ring: broadcast::Sender::new(BEHIND),
            since: Mutex::default(),
        }
    }
}

impl Surroundings {
    /// Whether anybody has to know of changes.
    pub fn is_watched(&self) -> bool {
        self.ring.receiver_count() > 0
    }

    /// What is made of this source may have changed.
    pub fn changed(&self, source: Key) {
        // Without watchers nobody has to know.
        let _ = self.ring.send(Some(source));
    }

    /// What is made of any source may have changed.
    pub fn all_changed(&self) {
        let _ = self.ring.send(None);
    }

    /// The sources of what may have changed; `None`: any.
    pub(crate) fn subscribe(&self) -> broadcast::Receiver<Option<Key>> {
        self.ring.subscribe()
    }

    /// The revision at which an object became what it is, as far as anybody looked; `now` for one that is new.
    pub(crate) fn since(&self, key: &Key, json: &[u8], now: Revision) -> Revision {
        let mut hasher = DefaultHasher::new();
        json.hash(&mut hasher);
        let hash = hasher.finish();
        let mut since = self.since.lock();
        if let Some((known, revision)) = since.get(key)
            && *known == hash
        {
            return *revision;
        }
        if since.len() >= REMEMBERED {
            since.clear();
        }
        since.insert(key.clone(), (hash, now));
        now
    }

    pub(crate) fn forget(&self, key: &Key) {
        self.since.lock().remove(key);
    }
}
