//! Encryption at rest of Secrets, of the Works that carry them, and of the CA that replicas share.
//!
//! A state blob names the active key, and all writes use it.
//! Every ciphertext names its own key, so re-encryption is a series of ordinary writes that can stop and resume anywhere.
//!
//! `keyring` holds the keys, `envelope` defines the stored form, `cipher` converts values, and `engine` wraps a storage engine.

pub(crate) mod cipher;
pub(crate) mod engine;
pub(crate) mod envelope;
mod keyring;

use std::{
    path::Path,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use futures::StreamExt as _;
pub use keyring::{KeyFileError, Keyring};

use self::cipher::{confidential_blob, confidential_resources, is_confidential};
use crate::{
    Change, CommitError, Fence, Handle, ListQuery, OpenError, Precondition, Scope, Store,
    StoreOptions, Write,
    engine::embedded::{FILE_NAME, io_error, sync_dir},
};

/// The state blob with the ID of the active key.
pub(crate) const ACTIVE_KEY: &str = "encryption/active-key";
/// The state blob with the ID of the key that was active when the store file was last rewritten.
const REWRITTEN_FOR: &str = "encryption/rewritten-for";
/// The number of objects that are re-encrypted at a time. They share group commits, and leave the queue to other writes.
const CONCURRENT_WRITES: usize = 16;

impl Store {
    /// Returns the keys that this store was opened with.
    pub fn keyring(&self) -> &Keyring {
        &self.cipher().keyring
    }

    /// Returns whether encryption was ever turned on. This works without the keys.
    pub fn is_encrypted(&self) -> bool {
        self.state(ACTIVE_KEY).is_some()
    }

    /// Returns the ID of the key that writes are encrypted with, or `None` if the store is not encrypted.
    pub fn active_key(&self) -> Option<Arc<str>> {
        self.cipher().active_id()
    }

    /// Encrypts all further writes with the preferred key of the keyring, if it has one. A replica that lacks the key stops.
    pub async fn activate_preferred_key(&self, leader: Option<&Fence>) -> Result<(), CommitError> {
        let Some(id) = self.keyring().preferred() else {
            return Ok(());
        };
        let value = Bytes::copy_from_slice(id.as_bytes());
        match self.active_key() {
            None if leader.is_none() => self.settle_state(ACTIVE_KEY, value).await.map(drop),
            Some(active) if active == id => Ok(()),
            _ => self.set_state_as(leader, ACTIVE_KEY, value).await,
        }
    }

    fn outdated_objects(&self) -> Vec<Handle> {
        let is_outdated = |handle: &Handle| {
            let key = handle.key();
            !self.cipher().is_current(key)
                && is_confidential(key.resource.as_str(), &handle.object().json)
        };
        let list = |resource| {
            self.list_handles(&Scope::all(resource), &ListQuery::default(), &is_outdated)
        };
        let listings = confidential_resources().into_iter().flat_map(list);
        listings.flat_map(|listing| listing.handles).collect()
    }

    fn outdated_states(&self) -> Vec<(Arc<str>, Bytes)> {
        let mut states = self.states();
        states.retain(|(name, _)| {
            confidential_blob(name).is_some_and(|key| !self.cipher().is_current(&key))
        });
        states
    }

    /// Returns the number of confidential values that are not encrypted with the active key yet.
    pub fn awaiting_encryption(&self) -> usize {
        self.outdated_objects().len() + self.outdated_states().len()
    }

    /// Writes the confidential values again that are not encrypted with the active key, and returns their number. The objects
    /// get new revisions. The call is cheap if nothing is left to do.
    pub async fn reencrypt(&self, leader: Option<&Fence>) -> Result<usize, CommitError> {
        let may_have_outdated = &self.cipher().may_have_outdated;
        if self.active_key().is_none() || !may_have_outdated.swap(false, Ordering::AcqRel) {
            return Ok(0);
        }
        let (objects, states) = (self.outdated_objects(), self.outdated_states());
        let count = objects.len() + states.len();
        let rewrite = |handle: Handle| {
            let object = handle.object();
            let write = Write {
                key: object.key.clone(),
                precondition: Precondition::At(object.revision),
                change: Change::Put(object.without_revision()),
            };
            self.commit_as(leader, vec![write])
        };
        let mut failure = None;
        let mut writes = futures::stream::iter(objects)
            .map(rewrite)
            .buffer_unordered(CONCURRENT_WRITES);
        while let Some(outcome) = writes.next().await {
            match outcome {
                // The write that came first was encrypted, or has flagged its object as outdated again.
                Ok(_) | Err(CommitError::Conflict { .. }) => {}
                Err(error) => failure = Some(error),
            }
        }
        for (name, value) in states {
            failure = self
                .set_state_as(leader, &name, value)
                .await
                .err()
                .or(failure);
        }
        if let Some(failure) = failure {
            may_have_outdated.store(true, Ordering::Release);
            return Err(failure);
        }
        Ok(count)
    }

    /// Re-encrypts an embedded store and replaces its file with a fresh copy, once for each active key. Free pages and deleted
    /// objects would otherwise keep their earlier content. It must be called before the store is served.
    ///
    /// If the copy cannot be written, for example on a full disk, the store is returned as it is and the next start tries again.
    pub async fn purge_old_content(
        self,
        dir: &Path,
        options: StoreOptions,
    ) -> Result<Self, OpenError> {
        let active = self
            .active_key()
            .map(|id| Bytes::copy_from_slice(id.as_bytes()));
        let Some(active) = active.filter(|id| self.state(REWRITTEN_FOR).as_ref() != Some(id))
        else {
            return Ok(self);
        };
        let (staging, path) = (dir.join("rewriting"), dir.join(FILE_NAME));
        let copied = async {
            self.reencrypt(None).await?;
            // An interrupted run may have left the directory behind.
            let _ = std::fs::remove_dir_all(&staging);
            std::fs::create_dir(&staging)?;
            self.backup(&staging.join(FILE_NAME)).await?;
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
        };
        if let Err(error) = copied.await {
            tracing::warn!(%error, "failed to rewrite the store file, which may still hold unencrypted Secrets; retrying at the next start");
            let _ = std::fs::remove_dir_all(&staging);
            return Ok(self);
        }
        let failed = |error: String| io_error(&path, std::io::Error::other(error));
        self.close()
            .await
            .map_err(|error| failed(error.to_string()))?;
        std::fs::rename(staging.join(FILE_NAME), &path).map_err(|error| io_error(&path, error))?;
        std::fs::remove_dir(&staging).map_err(|error| io_error(&staging, error))?;
        sync_dir(dir)?;
        let store = Self::open_with_keys(dir, options, self.keyring().clone()).await?;
        store
            .set_state(REWRITTEN_FOR, active)
            .await
            .map_err(|error| failed(error.to_string()))?;
        Ok(store)
    }
}
