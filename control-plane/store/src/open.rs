//! Errors from opening or restoring a store.

use std::{io, path::PathBuf};

/// The reason why a store failed to open, with the path and a remedy. A rejected store is not modified.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(
        "{} is in use by another process: stop that process, or use a different data directory",
        path.display()
    )]
    Locked { path: PathBuf },
    #[error("failed to write to {}: {source}; this path and its directory must be writable by the user that runs the control plane", path.display())]
    NotWritable { path: PathBuf, source: io::Error },
    #[error(
        "{} is damaged: {reason}; the file was not modified; restore a backup into a new, empty directory",
        path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    #[error("{} cannot be read: {source}", path.display())]
    MissingKey {
        path: PathBuf,
        source: crate::encryption::MissingKey,
    },
    #[error("{} is not an Evenkeel store: {reason}; the file was not modified", path.display())]
    Foreign { path: PathBuf, reason: String },
    #[error(
        "{} has format {found}, but this version supports format {expected}: run the Evenkeel version that wrote it, or a newer one",
        path.display()
    )]
    Format {
        path: PathBuf,
        found: u32,
        expected: u32,
    },
    #[error("{} is not empty (it contains {entry}): restore into an empty directory", path.display())]
    NotEmpty { path: PathBuf, entry: String },
    #[error("etcd at {endpoints}: {reason}")]
    Etcd { endpoints: String, reason: String },
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
}
