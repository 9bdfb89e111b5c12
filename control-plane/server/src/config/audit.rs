//! The settings of the audit log.

use std::path::PathBuf;

use evenkeel_api::audit::Level;

/// The destination of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// Standard output.
    Stdout,
    /// A file. Rotated files are kept in the same directory.
    File(PathBuf),
}

/// The validated `--audit-*` flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    pub target: Target,
    pub level: Level,
    /// The size in bytes beyond which a file is rotated.
    pub max_size: u64,
    /// The number of rotated files to keep.
    pub max_backups: usize,
}
