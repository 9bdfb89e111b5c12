//! The signing keys for service account tokens, and their rotation. They are stored in a Secret in `kube-system`, so that they
//! survive a restart and all replicas share them.
//!
//! 1. A key's name is `key-` and its creation time in Unix seconds. The name is the `kid` of the tokens that it signs.
//! 2. The newest key signs, and every key in the Secret verifies. Removing a key from the Secret revokes its tokens.
//! 3. A new key is added when the newest is [`ROTATION`] old.
//! 4. A key is removed when all of its tokens have expired, which is [`MAX_LIFETIME`] after the next key was added.
//! 5. The key [`SECRET_TOKEN_KEY`] is not rotated, because the tokens that it signs do not expire.

use std::{collections::BTreeMap, sync::Arc};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use evenkeel_store::{Key, Resource, Store};
use jiff::{SignedDuration, Timestamp};
use jsonwebtoken::{DecodingKey, EncodingKey};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

/// The namespace of the key Secret.
pub const NAMESPACE: &str = "kube-system";
/// The name of the key Secret.
pub const NAME: &str = "service-account-keys";
/// The type of the key Secret.
pub(crate) const TYPE: &str = "evenkeel.io/service-account-keys";
/// How long a key is used for signing.
pub(crate) const ROTATION: SignedDuration = SignedDuration::from_hours(90 * 24);
/// The maximum lifetime of a token.
pub(crate) const MAX_LIFETIME: SignedDuration = SignedDuration::from_hours(365 * 24);

/// The name of the key that signs the tokens in Secrets. It is added when the first one is needed.
pub const SECRET_TOKEN_KEY: &str = "secret-tokens";

const PREFIX: &str = "key-";

/// The error for a signing key that is missing or unusable. It contains no key material.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The Secret does not exist or has no key.
    #[error("no service account signing key in Secret {NAMESPACE}/{NAME}")]
    None,
    /// Generating a key or signing with it failed.
    #[error("failed to generate or use the service account signing key")]
    Unusable,
}

/// The parsed keys of one revision of the Secret, by name.
pub(super) struct KeyRing(BTreeMap<String, KeyPair>);

pub(super) struct KeyPair {
    pub private: EncodingKey,
    pub public: DecodingKey,
}

impl KeyRing {
    fn parse(secret: &[u8]) -> Self {
        #[derive(Deserialize)]
        struct Secret {
            #[serde(default)]
            data: BTreeMap<String, String>,
        }
        let data = serde_json::from_slice(secret)
            .map_or_else(|_| BTreeMap::new(), |secret: Secret| secret.data);
        let keys = data.into_iter().filter_map(|(name, text)| {
            (name == SECRET_TOKEN_KEY || creation_time(&name).is_some()).then_some(())?;
            let bytes = BASE64_STANDARD.decode(text).ok()?;
            let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &bytes);
            if pair.is_err() {
                tracing::error!(key = name, "failed to parse service account key");
            }
            let public = DecodingKey::from_ec_der(pair.ok()?.public_key().as_ref());
            let private = EncodingKey::from_ec_der(&bytes);
            Some((name, KeyPair { private, public }))
        });
        Self(keys.collect())
    }

    /// Returns the name of the current signing key.
    pub(super) fn signer(&self) -> Result<&str, KeyError> {
        let newest = self
            .0
            .keys()
            .filter(|name| *name != SECRET_TOKEN_KEY)
            .max_by_key(|name| creation_time(name));
        newest.map(String::as_str).ok_or(KeyError::None)
    }

    pub(super) fn get(&self, name: &str) -> Option<&KeyPair> {
        self.0.get(name)
    }
}

/// Returns the creation time in a key's name.
fn creation_time(name: &str) -> Option<Timestamp> {
    let second = name.strip_prefix(PREFIX)?.parse().ok()?;
    Timestamp::from_second(second).ok()
}

/// The Secret's JSON, and the keys that were parsed from it.
type CachedKeys = (Bytes, Arc<KeyRing>);

/// A cached view of the signing keys in the store.
#[derive(Clone)]
pub struct Keys {
    store: Store,
    /// The last Secret that was read, so that the keys are not parsed for every request.
    cache: Arc<Mutex<Option<CachedKeys>>>,
}

impl Keys {
    /// Creates a view of the keys in `store`.
    pub fn new(store: Store) -> Self {
        Self {
            store,
            cache: Arc::default(),
        }
    }

    pub(super) fn ring(&self) -> Result<Arc<KeyRing>, KeyError> {
        let key = Key::new(Resource::new("", "secrets"), Some(NAMESPACE), NAME);
        let json = self.store.get(&key).ok_or(KeyError::None)?.json.clone();
        let mut cache = self.cache.lock();
        if let Some((cached_json, ring)) = &*cache
            && *cached_json == json
        {
            return Ok(Arc::clone(ring));
        }
        let ring = Arc::new(KeyRing::parse(&json));
        *cache = Some((json, Arc::clone(&ring)));
        Ok(ring)
    }
}

/// Generates a key, in the form in which the Secret holds it.
pub fn generate() -> Result<String, KeyError> {
    let pair = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new());
    Ok(BASE64_STANDARD.encode(pair.map_err(|_| KeyError::Unusable)?.as_ref()))
}

/// Returns the Secret after key rotation, or `None` if nothing is due. `secret` is the current one, or `null` if missing.
///
/// # Errors
/// Fails if a key cannot be generated.
pub fn rotate(secret: &Value, now: Timestamp) -> Result<Option<Value>, KeyError> {
    let mut next = if secret.is_null() {
        json!({
            "apiVersion": "v1", "kind": "Secret", "type": TYPE,
            "metadata": {"name": NAME, "namespace": NAMESPACE},
        })
    } else {
        secret.clone()
    };
    let existing = next["data"].as_object().into_iter().flatten();
    let mut keys: Vec<_> = existing
        .filter_map(|(name, _)| Some((creation_time(name)?, name.clone())))
        .collect();
    keys.sort();
    let mut changed = false;
    if keys
        .last()
        .is_none_or(|(created, _)| now.duration_since(*created) >= ROTATION)
    {
        let name = format!("{PREFIX}{}", now.as_second());
        next["data"][&name] = generate()?.into();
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
