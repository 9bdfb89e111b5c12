//! The whole content of a store at one revision. Backups, migrations and new store files are written from it.

use std::{path::Path, sync::Arc};

use bytes::Bytes;

use crate::{
    Handle, Keyring, Object, OpenError, Revision, Store, StoreOptions,
    cache::Cache,
    engine::{Blob, History, embedded},
};

/// The content of a store. It shares the memory of the watch cache.
pub struct Snapshot {
    pub revision: Revision,
    /// The revision up to which deletions are discarded.
    pub(crate) floor: Revision,
    pub(crate) objects: Vec<Handle>,
    pub(crate) deletions: Vec<Arc<Object>>,
    pub(crate) states: Vec<(Arc<str>, Bytes)>,
    /// The ID of the key that the store is encrypted with.
    pub key_id: Option<Arc<str>>,
}

impl Snapshot {
    /// Reads the store of a data directory that is not in use, and decrypts all of it. The file keeps its format.
    pub fn read(dir: &Path, keyring: &Keyring) -> Result<Self, OpenError> {
        embedded::read_file(&dir.join(embedded::FILE_NAME), keyring)
    }

    pub(crate) fn count(&self) -> usize {
        self.objects.len()
    }

    /// Returns a store in memory with this content, for reading.
    pub fn into_store(self) -> Store {
        let cache = Arc::new(Cache::new(&StoreOptions::without_attributes()));
        for handle in self.objects {
            cache.load(vec![handle.object()]);
        }
        let states = self.states.into_iter();
        let history = History {
            floor: self.revision,
            deletions: Vec::new(),
            blobs: states
                .map(|(name, value)| (Blob::State(name), value))
                .collect(),
        };
        cache.finish_load(self.revision, history);
        Store::over_memory(cache)
    }
}
