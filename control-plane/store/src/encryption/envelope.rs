//! The stored form of an encrypted value: `{"metadata":{"encryptedWith":"KEY_ID"}}`, a random nonce, and the AES-256-GCM
//! ciphertext with its tag. The JSON header lets engines store it like any object. The rest is binary, because base64 would push
//! the largest Secrets over etcd's size limit. The object's key is authenticated too, so a value cannot be moved to another one.

use aws_lc_rs::aead::{Aad, NONCE_LEN, Nonce};

use super::keyring::EncryptionKey;
use crate::{Key, engine::EngineError};

const BEFORE_ID: &[u8] = br#"{"metadata":{"encryptedWith":""#;
const AFTER_ID: &[u8] = br#""}}"#;
const ID_BYTES: usize = 16;
/// The offset at which an engine inserts the resourceVersion.
pub(crate) const VERSION_AT: usize = br#"{"metadata":{"#.len();

fn associated_data(key: &Key) -> Aad<String> {
    Aad::from(format!("{}\0{}", key.resource.as_str(), key.path))
}

/// Encrypts the value of `key`.
pub(crate) fn seal(
    with: &EncryptionKey,
    key: &Key,
    mut value: Vec<u8>,
) -> Result<Vec<u8>, EngineError> {
    let failed = |_| EngineError::failed(format!("failed to encrypt {key:?}"));
    let mut nonce = [0; NONCE_LEN];
    aws_lc_rs::rand::fill(&mut nonce).map_err(failed)?;
    with.cipher
        .seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            associated_data(key),
            &mut value,
        )
        .map_err(failed)?;
    Ok([BEFORE_ID, with.id.as_bytes(), AFTER_ID, &nonce, &value].concat())
}

/// Returns whether a stored value is encrypted, given its parts before and after the resourceVersion.
pub(crate) fn is_sealed([before, after]: [&[u8]; 2]) -> bool {
    before == &BEFORE_ID[..VERSION_AT] && after.starts_with(&BEFORE_ID[VERSION_AT..])
}

/// Returns the ID of the key that a stored value is encrypted with, or `None` if it is plain text.
pub(crate) fn key_id(stored: &[u8]) -> Option<&[u8]> {
    stored.strip_prefix(BEFORE_ID)?.get(..ID_BYTES)
}

/// Decrypts the value of `key`. Returns `None` if it was changed or belongs to another key.
pub(crate) fn open(with: &EncryptionKey, key: &Key, stored: &[u8]) -> Option<Vec<u8>> {
    let header = BEFORE_ID.len() + ID_BYTES + AFTER_ID.len();
    let (nonce, ciphertext) = stored.get(header..)?.split_first_chunk()?;
    let mut value = ciphertext.to_vec();
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let length = with
        .cipher
        .open_in_place(nonce, associated_data(key), &mut value)
        .ok()?
        .len();
    value.truncate(length);
    Some(value)
}
