//! The keys that sign and verify tokens, kept in a Secret of `kube-system`, so that they outlive the process and every
//! replica has the same.
//!
//! 1. A key's name is `key-` and the second since 1970 in which it was made; it stands as `kid` in what it signs.
//! 2. The newest key signs; every key in the Secret verifies. Whoever takes a key out of the Secret ends its tokens.
//! 3. A key that has signed for [`ROTATION`] gets a successor.
//! 4. A key goes when nothing that it signed can still be good: [`MAX_LIFETIME`] after its successor came.

use std::{collections::BTreeMap, sync::Arc};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _,
        UnparsedPublicKey,
    },
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use evenkeel_store::{Key, Resource, Store};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

/// Where the Secret is.
pub const NAMESPACE: &str = "kube-system";
/// Its name.
pub const NAME: &str = "service-account-keys";
/// Its type.
pub const TYPE: &str = "evenkeel.io/service-account-keys";
/// How long a key signs.
pub const ROTATION: SignedDuration = SignedDuration::from_hours(90 * 24);
/// How long a token may be good at most.
pub const MAX_LIFETIME: SignedDuration = SignedDuration::from_hours(365 * 24);

const PREFIX: &str = "key-";

/// A key could not be made, read or used. Says nothing of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// There is no Secret, or no key in it.
    #[error("there is no key for the tokens of service accounts")]
    None,
    /// It cannot be made, or does not sign.
    #[error("the key cannot be used")]
    Unusable,
}

/// The keys of one state of the Secret, by name.
pub(super) struct Ring(BTreeMap<String, EcdsaKeyPair>);

impl Ring {
    fn read(secret: &[u8]) -> Self {
        #[derive(Deserialize)]
        struct Secret {
            #[serde(default)]
            data: BTreeMap<String, String>,
        }
        let data = serde_json::from_slice(secret)
            .map_or_else(|_| BTreeMap::new(), |secret: Secret| secret.data);
        let keys = data.into_iter().filter_map(|(name, text)| {
            made(&name)?;
            let bytes = BASE64_STANDARD.decode(text).ok()?;
            let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &bytes);
            if pair.is_err() {
                tracing::error!(key = name, "a key of service accounts cannot be read");
            }
            Some((name, pair.ok()?))
        });
        Self(keys.collect())
    }

    /// The name of the key that signs.
    pub fn signer(&self) -> Result<&str, KeyError> {
        let newest = self.0.keys().max_by_key(|name| made(name));
        newest.map(String::as_str).ok_or(KeyError::None)
    }

    /// Signs a message with a key.
    pub fn sign(&self, name: &str, message: &[u8]) -> Result<Vec<u8>, KeyError> {
        let pair = self.0.get(name).ok_or(KeyError::None)?;
        let signature = pair
            .sign(&SystemRandom::new(), message)
            .map_err(|_| KeyError::Unusable)?;
        Ok(signature.as_ref().to_vec())
    }

    /// Whether a key made a signature of a message.
    pub fn verifies(&self, name: &str, message: &[u8], signature: &[u8]) -> bool {
        self.0.get(name).is_some_and(|pair| {
            UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, pair.public_key().as_ref())
                .verify(message, signature)
                .is_ok()
        })
    }
}

/// When a key was made, by its name.
fn made(name: &str) -> Option<Timestamp> {
    let second = name.strip_prefix(PREFIX)?.parse().ok()?;
    Timestamp::from_second(second).ok()
}

/// The text of a Secret, and its keys.
type Held = (Bytes, Arc<Ring>);

/// The keys as they stand in the store.
#[derive(Clone)]
pub struct Keys {
    store: Store,
    /// What was read last: keys are not taken apart for every request.
    read: Arc<Mutex<Option<Held>>>,
}

impl Keys {
    /// The keys in a store.
    pub fn new(store: Store) -> Self {
        Self {
            store,
            read: Arc::default(),
        }
    }

    pub(super) fn ring(&self) -> Result<Arc<Ring>, KeyError> {
        let key = Key::new(Resource::new("", "secrets"), Some(NAMESPACE), NAME);
        let json = self.store.get(&key).ok_or(KeyError::None)?.json.clone();
        let mut read = self.read.lock();
        // The bytes that are held are not freed, so that the place is theirs alone.
        if let Some((held, ring)) = &*read
            && (held.as_ptr(), held.len()) == (json.as_ptr(), json.len())
        {
            return Ok(Arc::clone(ring));
        }
        let ring = Arc::new(Ring::read(&json));
        *read = Some((json, Arc::clone(&ring)));
        Ok(ring)
    }
}

/// The Secret as it should stand; `None`: it may stay as it is. `secret`: as it stands, `null` when it is not there.
///
/// # Errors
/// No key can be made.
pub fn settle(secret: &Value, now: Timestamp) -> Result<Option<Value>, KeyError> {
    let mut next = if secret.is_null() {
        json!({
            "apiVersion": "v1", "kind": "Secret", "type": TYPE,
            "metadata": {"name": NAME, "namespace": NAMESPACE},
        })
    } else {
        secret.clone()
    };
    let known = next["data"].as_object().into_iter().flatten();
    let mut keys: Vec<_> = known
        .filter_map(|(name, _)| Some((made(name)?, name.clone())))
        .collect();
    keys.sort();
    let mut changed = false;
    if keys
        .last()
        .is_none_or(|(made, _)| now.duration_since(*made) >= ROTATION)
    {
        let pair =
            EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new())
                .map_err(|_| KeyError::Unusable)?;
        let name = format!("{PREFIX}{}", now.as_second());
        next["data"][&name] = BASE64_STANDARD.encode(pair.as_ref()).into();
        keys.push((now, name));
        changed = true;
    }
    for pair in keys.windows(2) {
        if now.duration_since(pair[1].0) > MAX_LIFETIME
            && let Some(data) = next["data"].as_object_mut()
        {
            data.remove(&pair[0].1);
            changed = true;
        }
    }
    Ok(changed.then_some(next))
}
