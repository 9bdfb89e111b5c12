//! The settings of the audit log.

use std::path::PathBuf;

use evenkeel_api::audit::Level;

/// Where the log goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// Standard output.
    Stdout,
    /// A file; those it was rotated to stand beside it.
    File(PathBuf),
}

/// The audit log that the operator wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    pub target: Target,
    pub level: Level,
    /// The size in bytes beyond which a file is rotated.
    pub max_size: u64,
    /// Rotated files that are kept.
    pub max_backups: usize,
}
