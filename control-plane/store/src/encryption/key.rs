//! One key, and the form of what it has sealed: a random nonce, the ciphertext and its tag.
//!
//! The cipher is AES-256-GCM-SIV. Plain GCM allows only 2³² random nonces for one key, which a busy store uses up in weeks, and it
//! breaks if a machine that returns to a snapshot repeats one.

use std::sync::Arc;

use aws_lc_rs::{
    aead::{AES_256_GCM, AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};
use sha2::{Digest as _, Sha256};

pub(super) const KEY_BYTES: usize = 32;
/// The bytes that sealing adds: the nonce and the tag.
pub(crate) const SEALED_OVERHEAD: usize = NONCE_LEN + 16;

/// Returns a key for one purpose, from which neither the secret nor the keys for other purposes follow.
pub(crate) fn derive(secret: &[u8], purpose: &str) -> [u8; KEY_BYTES] {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let tag = hmac::sign(&key, format!("evenkeel {purpose}").as_bytes());
    tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// A key that encrypts and authenticates.
pub struct EncryptionKey {
    /// The start of the key's SHA-256 digest, as 16 hex digits. It is not secret.
    pub(crate) id: Arc<str>,
    bytes: [u8; KEY_BYTES],
    cipher: LessSafeKey,
}

impl EncryptionKey {
    pub(crate) fn new(bytes: [u8; KEY_BYTES]) -> Self {
        let cipher = UnboundKey::new(&AES_256_GCM_SIV, &derive(&bytes, "values"));
        Self {
            id: hex::encode(&Sha256::digest(bytes)[..8]).into(),
            bytes,
            cipher: LessSafeKey::new(cipher.expect("the key has the cipher's length")),
        }
    }

    /// Returns the bytes of a key for another purpose.
    pub fn derive(&self, purpose: &str) -> [u8; KEY_BYTES] {
        derive(&self.bytes, purpose)
    }

    /// Appends the sealed form of `plain`. It opens only with the same `context`, which says where the value belongs.
    pub fn seal(&self, context: &[u8], plain: &[u8], out: &mut Vec<u8>) {
        let nonce: [u8; NONCE_LEN] = rand::random();
        out.reserve(SEALED_OVERHEAD + plain.len());
        out.extend_from_slice(&nonce);
        let start = out.len();
        out.extend_from_slice(plain);
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self
            .cipher
            .seal_in_place_separate_tag(nonce, Aad::from(context), &mut out[start..])
            .expect("only more than 64 GiB fail to encrypt");
        out.extend_from_slice(tag.as_ref());
    }

    /// Returns what was sealed, or `None` if the value or its context has changed.
    pub fn open(&self, context: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        open_with(&self.cipher, context, sealed)
    }

    /// Opens a value of the formats 2 to 4, whose cipher is AES-256-GCM.
    pub(crate) fn open_gcm(&self, context: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let cipher = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &self.bytes).ok()?);
        open_with(&cipher, context, sealed)
    }
}

fn open_with(cipher: &LessSafeKey, context: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, ciphertext) = sealed.split_first_chunk()?;
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let mut value = ciphertext.to_vec();
    let plain = cipher.open_in_place(nonce, Aad::from(context), &mut value);
    let length = plain.ok()?.len();
    value.truncate(length);
    Some(value)
}
