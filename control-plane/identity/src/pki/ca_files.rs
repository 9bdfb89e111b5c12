//! The stored form of a generated CA, and the steps of its rotation.
//!
//! `pki/` holds `ca.crt` and `ca.key`, and after a rotation also `rotation.pem`. A change is first written whole to `ca.next`, so
//! that a crash never leaves a certificate with the wrong key. Replicas share the same text through etcd.

use std::path::Path;

use jiff::Timestamp;
use pem::Pem;

use super::{CertificateAuthority, PkiError, files, inspect::is_signed_by};

/// The file that holds a change until it is complete.
pub const JOURNAL: &str = "ca.next";
const PREVIOUS_TAG: &str = "EVENKEEL PREVIOUS CA";
const CROSS_TAG: &str = "EVENKEEL CROSS CERTIFICATE";
/// The number of rotations after which a client that still trusts only an old CA stops accepting the server.
const MAX_CROSS_CERTIFICATES: usize = 4;

/// A generated CA with what its rotations have left.
#[derive(Clone, PartialEq, Eq)]
pub struct StoredCa {
    /// The certificate and the key in PEM.
    certificate: String,
    key: String,
    /// The CA before the last rotation, until it is retired. Its client certificates are still accepted.
    pub previous: Option<Vec<u8>>,
    /// For each rotation, newest first, the new CA's certificate as signed by the old CA. They are served with the serving
    /// certificate, so a client that has not learned of the new CA still accepts the server.
    pub cross: Vec<Vec<u8>>,
}

impl StoredCa {
    pub(crate) fn generate(now: Timestamp) -> Result<Self, PkiError> {
        let (certificate, key) = CertificateAuthority::generate(now)?;
        Ok(Self {
            certificate,
            key,
            previous: None,
            cross: Vec::new(),
        })
    }

    /// Returns the certificate, the key, and then the blocks of `rotation.pem`.
    pub fn encode(&self) -> String {
        format!("{}{}{}", self.certificate, self.key, self.encode_rotation())
    }

    fn encode_rotation(&self) -> String {
        let previous = self
            .previous
            .iter()
            .map(|der| Pem::new(PREVIOUS_TAG, der.clone()));
        let blocks = previous.chain(
            self.cross
                .iter()
                .map(|der| Pem::new(CROSS_TAG, der.clone())),
        );
        blocks.map(|block| pem::encode(&block)).collect()
    }

    /// Parses the result of [`encode`](Self::encode). `source` names it in errors.
    pub(crate) fn decode(text: &str, source: &Path) -> Result<Self, PkiError> {
        let (pair, rotation) =
            text.split_at(text.find("-----BEGIN EVENKEEL").unwrap_or(text.len()));
        let key_start = pair
            .rfind("-----BEGIN")
            .ok_or_else(|| PkiError::file(source, "holds no certificate and key"))?;
        let (certificate, key) = pair.split_at(key_start);
        Self::from_parts(certificate.to_owned(), key.to_owned(), rotation, source)
    }

    fn from_parts(
        certificate: String,
        key: String,
        rotation: &str,
        source: &Path,
    ) -> Result<Self, PkiError> {
        let blocks = files::blocks(source, rotation)?;
        let tagged = |tag: &'static str| {
            blocks
                .iter()
                .filter(move |block| block.tag() == tag)
                .map(|block| block.contents().to_vec())
        };
        Ok(Self {
            certificate,
            key,
            previous: tagged(PREVIOUS_TAG).next(),
            cross: tagged(CROSS_TAG).collect(),
        })
    }

    /// Reads a directory, and completes an interrupted change first. Returns `None` if it has no CA certificate.
    pub fn read(directory: &Path) -> Result<Option<Self>, PkiError> {
        let journal = directory.join(JOURNAL);
        if let Some(text) = files::read_if_exists(&journal)? {
            Self::decode(&text, &journal)?.write(directory)?;
        }
        let Some(certificate) = files::read_if_exists(&directory.join("ca.crt"))? else {
            return Ok(None);
        };
        let (key, path) = (
            files::read(&directory.join("ca.key"))?,
            directory.join("rotation.pem"),
        );
        Self::from_parts(
            certificate,
            key,
            &files::read_if_exists(&path)?.unwrap_or_default(),
            &path,
        )
        .map(Some)
    }

    /// Generates a CA in a directory that has none.
    pub fn ensure(directory: &Path, now: Timestamp) -> Result<(), PkiError> {
        match Self::read(directory)? {
            Some(_) => Ok(()),
            None => Self::generate(now)?.write(directory),
        }
    }

    pub fn write(&self, directory: &Path) -> Result<(), PkiError> {
        files::create_private_directory(directory)?;
        files::write_private(&directory.join(JOURNAL), self.encode().as_bytes())?;
        files::write_private(&directory.join("ca.key"), self.key.as_bytes())?;
        files::write_private(&directory.join("ca.crt"), self.certificate.as_bytes())?;
        let rotation = directory.join("rotation.pem");
        if self.cross.is_empty() {
            files::remove(&rotation)?;
        } else {
            files::write_private(&rotation, self.encode_rotation().as_bytes())?;
        }
        files::remove(&directory.join(JOURNAL))
    }

    /// Returns a new CA that replaces `current`, which is this one. The old key is dropped.
    pub fn rotated(
        &self,
        current: &CertificateAuthority,
        now: Timestamp,
    ) -> Result<Self, PkiError> {
        let (certificate, key, cross) = current.generate_successor(now)?;
        let earlier = self.cross.iter().take(MAX_CROSS_CERTIFICATES - 1).cloned();
        Ok(Self {
            certificate,
            key,
            previous: Some(current.certificate().to_vec()),
            cross: std::iter::once(cross).chain(earlier).collect(),
        })
    }

    /// Returns whether rotating or retiring has led from `other` to this CA.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        if self.certificate == other.certificate {
            return self.previous.is_none() && other.previous.is_some();
        }
        pem::parse(&other.certificate).is_ok_and(|ca| {
            self.cross
                .iter()
                .any(|cross| is_signed_by(cross, ca.contents()))
        })
    }
}
