//! A value that is encrypted by itself: `{"metadata":{"sealedWith":"KEY_ID"}}`, and then its [sealed form](super::key).
//!
//! The JSON header lets an engine store it like any object. The rest is binary, because base64 would push the largest Secrets over
//! etcd's size limit. The object's key is authenticated too, so a value cannot be moved to another one.
//!
//! The formats 2 to 4 have `encryptedWith` in the header and another cipher, and keep most values in plain text.

use std::sync::Arc;

use super::{EncryptionKey, Keyring, MissingKey};
use crate::{AttributeExtractor, Attributes, Body, Key, Object, Resource};

const BEFORE_ID: &[u8] = br#"{"metadata":{"sealedWith":""#;
const BEFORE_ID_OF_GCM: &[u8] = br#"{"metadata":{"encryptedWith":""#;
const AFTER_ID: &[u8] = br#""}}"#;
const ID_BYTES: usize = 16;
/// The offset at which an engine inserts the resourceVersion.
const VERSION_AT: usize = br#"{"metadata":{"#.len();

/// The reason why a stored value cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("{0:?} cannot be read: {1}")]
    MissingKey(Key, MissingKey),
    #[error("the stored value of {0:?} has been changed")]
    Damaged(Key),
}

/// How a value was stored.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum StoredForm {
    /// In plain text, or with the cipher of an earlier format.
    Earlier,
    /// Sealed with the key of this ID.
    Sealed(Arc<str>),
}

fn context(key: &Key) -> Vec<u8> {
    format!("{}\0{}", key.resource.as_str(), key.path).into()
}

/// Returns the key under which a state blob is sealed.
pub(crate) fn state_key(name: &str) -> Key {
    Key::new(Resource::new("", "state"), None, name)
}

pub(crate) fn seal(with: &EncryptionKey, key: &Key, plain: &[u8]) -> Vec<u8> {
    let mut stored = [BEFORE_ID, with.id.as_bytes(), AFTER_ID].concat();
    with.seal(&context(key), plain, &mut stored);
    stored
}

/// Returns the stored form of an object's body. The plain text starts with the offset of the resourceVersion.
pub(crate) fn seal_body(with: &EncryptionKey, key: &Key, body: &Body) -> Body {
    let version_at = u32::try_from(body.version_at).unwrap_or(u32::MAX);
    let plain = [&version_at.to_le_bytes()[..], &body.json].concat();
    Body {
        json: seal(with, key, &plain),
        version_at: VERSION_AT,
        attributes: Attributes::default(),
    }
}

/// Decrypts a value. Returns `None` if it has no envelope.
pub(crate) fn open(
    keyring: &Keyring,
    key: &Key,
    stored: &[u8],
) -> Result<Option<(Vec<u8>, StoredForm)>, Unreadable> {
    let is_gcm = stored.starts_with(BEFORE_ID_OF_GCM);
    let before_id = if is_gcm { BEFORE_ID_OF_GCM } else { BEFORE_ID };
    let Some(rest) = stored.strip_prefix(before_id) else {
        return Ok(None);
    };
    let damaged = || Unreadable::Damaged(key.clone());
    let (id, rest) = rest.split_at_checked(ID_BYTES).ok_or_else(damaged)?;
    let sealed = rest.strip_prefix(AFTER_ID).ok_or_else(damaged)?;
    let with = keyring
        .find(id)
        .map_err(|missing| Unreadable::MissingKey(key.clone(), missing))?;
    if is_gcm {
        let plain = with.open_gcm(&context(key), sealed).ok_or_else(damaged)?;
        return Ok(Some((plain, StoredForm::Earlier)));
    }
    let plain = with.open(&context(key), sealed).ok_or_else(damaged)?;
    Ok(Some((plain, StoredForm::Sealed(Arc::clone(&with.id)))))
}

/// Returns an object in plain text, and how it was stored.
pub(crate) fn open_object(
    keyring: &Keyring,
    attributes: &AttributeExtractor,
    stored: Arc<Object>,
) -> Result<(Arc<Object>, StoredForm), Unreadable> {
    let key = &stored.key;
    let damaged = || Unreadable::Damaged(key.clone());
    let Some((plain, form)) = open(keyring, key, &stored.body().concat())? else {
        // The engine has found no metadata in it, so it is not JSON either.
        if stored.version_at == 0 {
            return Err(damaged());
        }
        return Ok((stored, StoredForm::Earlier));
    };
    let (version_at, json) = plain.split_first_chunk().ok_or_else(damaged)?;
    let body = Body {
        attributes: attributes(&key.resource, json),
        json: json.to_vec(),
        version_at: u32::from_le_bytes(*version_at) as usize,
    };
    let object = Object::assemble(key.clone(), body, stored.revision, stored.created);
    Ok((Arc::new(object), form))
}
