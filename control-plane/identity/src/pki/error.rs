//! Errors about keys and certificates.

use std::path::{Path, PathBuf};

/// An error about a key or certificate. No message includes key material.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    #[error("{}: {source}", path.display())]
    Io {
        path: PathBuf,
        source: std::io::Error,
    },
    /// The file exists, but its content is invalid.
    #[error("{}: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    #[error("advertised address \"{name}\": {reason}")]
    Advertise { name: String, reason: String },
    #[error("failed to issue a certificate: {0}")]
    Issue(String),
    #[error("TLS configuration: {0}")]
    Tls(#[from] rustls::Error),
}

impl PkiError {
    pub(super) fn file(path: &Path, reason: impl Into<String>) -> Self {
        Self::File {
            path: path.into(),
            reason: reason.into(),
        }
    }
}
