//! Converts the values of a store in etcd to and from their [envelopes](super::envelope), and tracks which need to be written again.

use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;

use super::{
    ACTIVE_KEY, ALL_SEALED, EncryptionKey, Keyring,
    envelope::{self, StoredForm, Unreadable},
};
use crate::{
    AttributeExtractor, Body, Key, Object, Revision,
    engine::{Blob, EngineError},
    timeline::TIMELINE,
};

/// The state blobs that have to be read before anything can be decrypted. They hold only numbers.
pub(crate) const PLAIN_STATES: [&str; 3] = [ACTIVE_KEY, ALL_SEALED, TIMELINE];

/// The values that have been changed in etcd, and of which memory has the last good state.
#[derive(Default)]
pub(crate) struct Damaged {
    /// Each object with the revision of its bad value.
    pub objects: HashMap<Key, Revision>,
    pub states: Vec<Arc<str>>,
}

/// The encryption state of one store.
pub(crate) struct Cipher {
    keyring: Keyring,
    attributes: AttributeExtractor,
    active: RwLock<Option<Arc<EncryptionKey>>>,
    /// Whether the conversion is complete, so that a value without the current envelope is not ours.
    is_all_sealed: AtomicBool,
    /// The highest revision of an object in each form. An entry for every object would take much memory.
    newest: Mutex<HashMap<StoredForm, Revision>>,
    state_forms: Mutex<HashMap<Arc<str>, StoredForm>>,
    pub damaged: Mutex<Damaged>,
    /// The first value whose key is missing. The cache lacks it, so the store must not be used any further.
    pub failure: OnceLock<EngineError>,
    pub failed: CancellationToken,
}

impl Cipher {
    pub(crate) fn new(keyring: Keyring, attributes: AttributeExtractor) -> Self {
        Self {
            keyring,
            attributes,
            active: RwLock::default(),
            is_all_sealed: AtomicBool::new(false),
            newest: Mutex::default(),
            state_forms: Mutex::default(),
            damaged: Mutex::default(),
            failure: OnceLock::new(),
            failed: CancellationToken::new(),
        }
    }

    /// Ends the store.
    pub(crate) fn fail(&self, error: &Unreadable) {
        self.failure.get_or_init(|| EngineError::failed(error));
        self.failed.cancel();
    }

    fn active(&self) -> Result<Arc<EncryptionKey>, EngineError> {
        let active = self.active.read().clone();
        active.ok_or_else(|| EngineError::failed("the store has no encryption key yet"))
    }

    fn is_current(&self, form: &StoredForm) -> bool {
        match (form, &*self.active.read()) {
            (StoredForm::Sealed(id), Some(active)) => *id == active.id,
            _ => false,
        }
    }

    /// Returns the revision up to which objects may lack the active key.
    pub(crate) fn outdated_up_to(&self) -> Revision {
        let newest = self.newest.lock();
        let outdated = newest.iter().filter(|(form, _)| !self.is_current(form));
        outdated.map(|(_, at)| *at).max().unwrap_or_default()
    }

    /// Records that no object up to a revision is left.
    pub(crate) fn forget_up_to(&self, revision: Revision) {
        self.newest.lock().retain(|_, newest| *newest > revision);
    }

    pub(crate) fn is_state_outdated(&self, name: &str) -> bool {
        let forms = self.state_forms.lock();
        forms.get(name).is_some_and(|form| !self.is_current(form))
    }

    pub(crate) fn seal_body(&self, key: &Key, body: &Body) -> Result<Body, EngineError> {
        Ok(envelope::seal_body(&*self.active()?, key, body))
    }

    /// Returns the stored form of a state blob.
    pub(crate) fn seal_state(&self, name: &str, value: Bytes) -> Result<Bytes, EngineError> {
        if PLAIN_STATES.contains(&name) {
            return Ok(value);
        }
        Ok(envelope::seal(&*self.active()?, &envelope::state_key(name), &value).into())
    }

    fn check_form(&self, key: &Key, form: &StoredForm) -> Result<(), Unreadable> {
        if *form == StoredForm::Earlier && self.is_all_sealed.load(Ordering::Acquire) {
            return Err(Unreadable::Damaged(key.clone()));
        }
        Ok(())
    }

    /// Decrypts and tracks the current state of an object.
    pub(crate) fn open_object(&self, stored: Arc<Object>) -> Result<Arc<Object>, Unreadable> {
        let (object, form) = envelope::open_object(&self.keyring, &self.attributes, stored)?;
        self.check_form(&object.key, &form)?;
        let mut newest = self.newest.lock();
        let newest = newest.entry(form).or_default();
        *newest = object.revision.max(*newest);
        Ok(object)
    }

    /// Decrypts and tracks a blob. The blob that names the active key activates it.
    pub(crate) fn open_blob(&self, name: &Blob, stored: Bytes) -> Result<Bytes, Unreadable> {
        let Blob::State(name) = name else {
            return Ok(stored);
        };
        let key = envelope::state_key(name);
        if &**name == ACTIVE_KEY {
            let found = self.keyring.find(&stored);
            let active = found.map_err(|missing| Unreadable::MissingKey(key.clone(), missing))?;
            *self.active.write() = Some(active);
        }
        if PLAIN_STATES.contains(&&**name) {
            return Ok(stored);
        }
        let (plain, form) = match envelope::open(&self.keyring, &key, &stored)? {
            Some((plain, form)) => (plain.into(), form),
            None => (stored, StoredForm::Earlier),
        };
        self.check_form(&key, &form)?;
        self.state_forms.lock().insert(Arc::clone(name), form);
        Ok(plain)
    }

    /// Refuses the values of earlier formats from now on.
    pub(crate) fn require_sealed(&self) {
        self.is_all_sealed.store(true, Ordering::Release);
    }
}
