//! Encryption at rest. Every object and every state blob is encrypted and authenticated, whatever its kind.
//!
//! `keyring` holds the keys, and `key` seals with one of them. The embedded engine seals its rows itself, below its deltas, and changes
//! its key by writing a new file. For etcd, `engine` wraps the storage engine, `envelope` defines the stored form, `cipher` converts
//! values, and `reseal` writes them again.

pub(crate) mod cipher;
pub(crate) mod engine;
pub(crate) mod envelope;
mod key;
mod keyring;
mod reseal;

use std::sync::Arc;

use bytes::Bytes;
pub use key::EncryptionKey;
pub(crate) use key::SEALED_OVERHEAD;
pub use keyring::{KeyFileError, Keyring, MissingKey};

use crate::{CommitError, Fence, Store};

/// The state blob with the ID of the active key.
pub(crate) const ACTIVE_KEY: &str = "encryption/active-key";
/// The state blob that exists once etcd holds no value of an earlier format.
pub(crate) const ALL_SEALED: &str = "encryption/all-sealed";
/// The state blob with the bytes of [`Store::lasting_key`].
const LASTING_KEY: &str = "encryption/lasting-key";

impl Store {
    /// Returns the ID of the key that writes are encrypted with. Only a store in memory, or an unconverted one in etcd, has none.
    pub fn active_key(&self) -> Option<Arc<str>> {
        let id = self.state(ACTIVE_KEY)?;
        Some(String::from_utf8_lossy(&id).into())
    }

    /// Gives a store that has no key yet the preferred one. Fails if another replica was faster, with a key that this one lacks.
    pub async fn settle_key(&self) -> Result<(), CommitError> {
        if let Some(id) = self.keyring().preferred() {
            self.settle_state(ACTIVE_KEY, id.to_string().into()).await?;
        }
        Ok(())
    }

    /// Encrypts all further writes with the preferred key of the keyring. A replica that lacks the key stops.
    pub async fn activate_preferred_key(&self, leader: Option<&Fence>) -> Result<(), CommitError> {
        match self.keyring().preferred() {
            Some(id) if Some(&id) != self.active_key().as_ref() => {
                let id = id.to_string().into();
                self.set_state_as(leader, ACTIVE_KEY, id).await
            }
            _ => Ok(()),
        }
    }

    /// Returns a key that is the same in all replicas, and that no rotation changes. It is derived from the store's first key, so a
    /// backup from before it existed arrives at the same one.
    pub async fn lasting_key(&self) -> Result<EncryptionKey, CommitError> {
        let offered = match self.keyring().preferred_key() {
            Some(key) => key.derive("lasting key"),
            None => rand::random(),
        };
        let offered = Bytes::copy_from_slice(&offered);
        let stored = self.settle_state(LASTING_KEY, offered).await?;
        Ok(EncryptionKey::new(key::derive(&stored, "lasting key")))
    }
}
