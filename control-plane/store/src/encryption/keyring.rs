//! The encryption keys, and the text of the file that holds them.

use std::{fmt, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use parking_lot::RwLock;

use super::key::{EncryptionKey, KEY_BYTES, derive};

/// The reason why a key file cannot be used. It never includes a key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    #[error(
        "line {0} is not a key: expected 32 bytes in base64, as from `head -c 32 /dev/urandom | base64`"
    )]
    Line(usize),
    #[error("the file holds no key")]
    Empty,
}

/// A store or a backup needs a key that the keyring lacks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "it is encrypted with the key {0}, which is neither in pki/ nor in --encryption-key-file: restore the one that held it, or copy it from another replica"
)]
pub struct MissingKey(pub Arc<str>);

/// The keys that a process holds. Clones share them.
#[derive(Clone, Default)]
pub struct Keyring(Arc<RwLock<Vec<Arc<EncryptionKey>>>>);

impl Keyring {
    /// Returns a new random key as a line of a key file.
    pub fn generate_line() -> std::io::Result<String> {
        let mut key = [0; KEY_BYTES];
        aws_lc_rs::rand::fill(&mut key).map_err(std::io::Error::other)?;
        Ok(format!("{}\n", BASE64_STANDARD.encode(key)))
    }

    /// Returns the key that follows from another secret, as a line of a key file.
    pub fn derive_line(secret: &[u8]) -> String {
        let key = derive(secret, "store key");
        format!("{}\n", BASE64_STANDARD.encode(key))
    }

    /// Returns a keyring with the keys of a key file.
    pub fn parse(text: &str) -> Result<Self, KeyFileError> {
        let keyring = Self::default();
        keyring.load(text)?;
        Ok(keyring)
    }

    /// Reads a key file: one key per line, with blank lines and `#` comments. Its first key becomes the preferred one. Keys that
    /// were loaded earlier are kept, because stored objects may still need them.
    pub fn load(&self, text: &str) -> Result<(), KeyFileError> {
        let mut keys = Vec::new();
        for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
            let line = line.split('#').next().unwrap_or_default().trim();
            if !line.is_empty() {
                keys.push(Arc::new(parse(line).ok_or(KeyFileError::Line(index + 1))?));
            }
        }
        if keys.is_empty() {
            return Err(KeyFileError::Empty);
        }
        let mut known = self.0.write();
        known.retain(|old| keys.iter().all(|new| new.id != old.id));
        known.splice(..0, keys);
        Ok(())
    }

    /// Returns the ID of the key that the store should be encrypted with, or `None` if there is no key.
    pub fn preferred(&self) -> Option<Arc<str>> {
        self.0.read().first().map(|key| Arc::clone(&key.id))
    }

    pub(crate) fn find(&self, id: &[u8]) -> Result<Arc<EncryptionKey>, MissingKey> {
        let keys = self.0.read();
        let found = keys.iter().find(|key| key.id.as_bytes() == id);
        found
            .cloned()
            .ok_or_else(|| MissingKey(String::from_utf8_lossy(id).into()))
    }

    pub(crate) fn preferred_key(&self) -> Option<Arc<EncryptionKey>> {
        self.0.read().first().cloned()
    }
}

fn parse(line: &str) -> Option<EncryptionKey> {
    let bytes = BASE64_STANDARD.decode(line).ok()?;
    Some(EncryptionKey::new(bytes.try_into().ok()?))
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.0.read().iter().map(|key| &key.id))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_is_read_as_editors_save_it() {
        let [one, two] = [(); 2].map(|()| Keyring::generate_line().unwrap());
        let preferred = |text: &str| {
            let keyring = Keyring::default();
            keyring.load(text).map(|()| keyring.preferred())
        };
        let windows = format!(
            "\u{feff}# keys\r\n\r\n  {} # new\r\n{}",
            one.trim(),
            two.trim()
        );
        assert_eq!(preferred(&windows), preferred(&one));
        assert_ne!(preferred(&two), preferred(&one));
        assert_eq!(preferred("# none\n"), Err(KeyFileError::Empty));
        assert_eq!(
            preferred(&format!("{one}c2hvcnQ=\n")),
            Err(KeyFileError::Line(2))
        );
    }
}
