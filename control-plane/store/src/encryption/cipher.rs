//! Decides which values are encrypted, converts them to and from their stored form, and tracks the key that each one has.

use std::{
    collections::HashMap,
    sync::{
        Arc, LazyLock, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use memchr::memmem::Finder;
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;

use super::{
    ACTIVE_KEY, envelope,
    keyring::{EncryptionKey, Keyring},
};
use crate::{
    AttributeExtractor, Attributes, Body, Key, Object, Resource,
    engine::{Blob, EngineError},
};

/// The resources that can hold confidential objects.
pub(crate) fn confidential_resources() -> [Resource; 3] {
    [
        Resource::new("", "secrets"),
        Resource::new("work.karmada.io", "works"),
        Resource::new("rollout.evenkeel.io", "rolloutsnapshots"),
    ]
}

/// Returns whether an object is a Secret, or a Work or a RolloutSnapshot that carries one.
pub(crate) fn is_confidential(resource: &str, json: &[u8]) -> bool {
    match resource {
        "/secrets" => true,
        "work.karmada.io/works" | "rollout.evenkeel.io/rolloutsnapshots" => {
            static SECRET: LazyLock<Finder<'_>> =
                LazyLock::new(|| Finder::new(r#""kind":"Secret""#));
            SECRET.find(json).is_some()
        }
        _ => false,
    }
}

/// Returns the key under which a state blob is encrypted and tracked, if it holds private keys.
pub(crate) fn confidential_blob(name: &str) -> Option<Key> {
    name.starts_with("pki/")
        .then(|| Key::new(Resource::new("", "state"), None, name))
}

/// The encryption state of one store.
pub(crate) struct Cipher {
    pub keyring: Keyring,
    attributes: AttributeExtractor,
    active: RwLock<Option<Arc<EncryptionKey>>>,
    /// The ID of the key with which each encrypted value is stored.
    key_ids: Mutex<HashMap<Key, Arc<str>>>,
    /// Whether a confidential value may be stored without the active key.
    pub may_have_outdated: AtomicBool,
    /// The first value that could not be decrypted. The cache lacks it, so the store must not be used any further.
    pub failure: OnceLock<EngineError>,
    pub failed: CancellationToken,
}

impl Cipher {
    pub(crate) fn new(keyring: Keyring, attributes: AttributeExtractor) -> Self {
        Self {
            keyring,
            attributes,
            active: RwLock::default(),
            key_ids: Mutex::default(),
            may_have_outdated: AtomicBool::new(true),
            failure: OnceLock::new(),
            failed: CancellationToken::new(),
        }
    }

    /// Records a permanent failure, and returns it.
    pub(crate) fn fail(&self, error: EngineError) -> EngineError {
        let first = self.failure.get_or_init(|| error).clone();
        self.failed.cancel();
        first
    }

    /// Returns the key with this ID. `what` names the data that needs it.
    pub(crate) fn require_key(
        &self,
        id: &[u8],
        what: &str,
    ) -> Result<Arc<EncryptionKey>, EngineError> {
        self.keyring.find(id).ok_or_else(|| {
            let remedy = match self.keyring.preferred() {
                None => "set --encryption-key-file to the file that holds this key",
                Some(_) => "--encryption-key-file does not hold this key",
            };
            let id = String::from_utf8_lossy(id);
            EngineError::failed(format!("{what} is encrypted with the key {id}: {remedy}"))
        })
    }

    pub(crate) fn active_id(&self) -> Option<Arc<str>> {
        self.active.read().as_ref().map(|key| Arc::clone(&key.id))
    }

    /// Returns whether the stored value of `key` is encrypted with the active key, or there is no active key.
    pub(crate) fn is_current(&self, key: &Key) -> bool {
        self.active_id()
            .is_none_or(|active| self.key_ids.lock().get(key) == Some(&active))
    }

    /// Records the key with which a value is stored now, or `None` if it is plain text or deleted.
    pub(crate) fn track(&self, key: &Key, id: Option<Arc<str>>) {
        let mut key_ids = self.key_ids.lock();
        match id {
            Some(id) => key_ids.insert(key.clone(), id),
            None => key_ids.remove(key),
        };
    }

    /// Returns the stored form of an object's body. The plain text starts with the offset of the resourceVersion.
    pub(crate) fn seal_body(&self, key: &Key, body: Body) -> Result<Body, EngineError> {
        let active = self.active.read().clone();
        let Some(active) = active.filter(|_| is_confidential(key.resource.as_str(), &body.json))
        else {
            return Ok(body);
        };
        let version_at = u32::try_from(body.version_at).map_err(EngineError::failed)?;
        let plain = [&version_at.to_le_bytes()[..], &body.json].concat();
        Ok(Body {
            json: envelope::seal(&active, key, plain)?,
            version_at: envelope::VERSION_AT,
            attributes: Attributes::default(),
        })
    }

    /// Returns the stored form of a blob.
    pub(crate) fn seal_blob(&self, name: &str, value: Bytes) -> Result<Bytes, EngineError> {
        let active = self.active.read().clone();
        match active.zip(confidential_blob(name)) {
            Some((active, key)) => Ok(envelope::seal(&active, &key, value.into())?.into()),
            None => Ok(value),
        }
    }

    fn decrypt(&self, key: &Key, stored: &[u8]) -> Result<(Vec<u8>, Arc<str>), EngineError> {
        let id = envelope::key_id(stored).unwrap_or_default();
        let with = self.require_key(id, &format!("{key:?}"))?;
        let plain = envelope::open(&with, key, stored).ok_or_else(|| damaged(key))?;
        Ok((plain, Arc::clone(&with.id)))
    }

    /// Returns an object in plain text, and the ID of its key if it was encrypted.
    pub(crate) fn open_object(
        &self,
        stored: Arc<Object>,
    ) -> Result<(Arc<Object>, Option<Arc<str>>), EngineError> {
        if !envelope::is_sealed(stored.body()) {
            return Ok((stored, None));
        }
        let key = &stored.key;
        let (plain, id) = self.decrypt(key, &stored.body().concat())?;
        let (version_at, json) = plain.split_first_chunk().ok_or_else(|| damaged(key))?;
        let body = Body {
            attributes: (self.attributes)(&key.resource, json),
            json: json.to_vec(),
            version_at: u32::from_le_bytes(*version_at) as usize,
        };
        let object = Object::assemble(key.clone(), body, stored.revision, stored.created);
        Ok((Arc::new(object), Some(id)))
    }

    /// Decrypts and tracks the current state of an object that the engine has read or written.
    pub(crate) fn observe_object(&self, stored: Arc<Object>) -> Result<Arc<Object>, EngineError> {
        let (object, id) = self.open_object(stored).map_err(|error| self.fail(error))?;
        let active = self.active_id();
        if id.is_some() || active.is_some() {
            self.track(&object.key, id.clone());
        }
        if id != active && is_confidential(object.key.resource.as_str(), &object.json) {
            self.may_have_outdated.store(true, Ordering::Release);
        }
        Ok(object)
    }

    /// Decrypts and tracks a blob that the engine has read or written. The blob that names the active key activates it.
    pub(crate) fn observe_blob(&self, name: &Blob, stored: Bytes) -> Result<Bytes, EngineError> {
        let Blob::State(name) = name else {
            return Ok(stored);
        };
        if &**name == ACTIVE_KEY {
            let key = self
                .require_key(&stored, "the store")
                .map_err(|error| self.fail(error))?;
            *self.active.write() = Some(key);
            self.may_have_outdated.store(true, Ordering::Release);
        }
        let Some(key) = confidential_blob(name) else {
            return Ok(stored);
        };
        let (plain, id) = if envelope::key_id(&stored).is_some() {
            let (plain, id) = self
                .decrypt(&key, &stored)
                .map_err(|error| self.fail(error))?;
            (plain.into(), Some(id))
        } else {
            (stored, None)
        };
        self.track(&key, id);
        self.may_have_outdated.store(true, Ordering::Release);
        Ok(plain)
    }
}

fn damaged(key: &Key) -> EngineError {
    EngineError::failed(format!(
        "failed to decrypt {key:?}: the stored value was changed; restore a backup"
    ))
}
