//! Restore of an embedded store from a backup file.

use std::path::Path;

use crate::{
    OpenError, Revision,
    engine::embedded::{FILE_NAME, RESTORING_NAME, copy_file, io_error, sync_dir},
};

/// The amount by which a restore bumps the revision of the backup: eleven days at a thousand writes per second. The bump keeps
/// revisions that were issued after the backup from being reused for different content.
pub const REVISION_GAP: u64 = 1_000_000_000;

/// The result of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreSummary {
    /// The revision of the restored store, which is [`REVISION_GAP`] ahead of the backup.
    pub revision: Revision,
    pub objects: u64,
}

/// Restores a backup into an empty or missing directory. The whole backup is verified before the store file appears, so an
/// invalid backup leaves no file behind.
///
/// Clients that resume from an earlier revision get an Expired error and relist.
pub fn restore(from: &Path, to_dir: &Path) -> Result<RestoreSummary, OpenError> {
    std::fs::create_dir_all(to_dir).map_err(|source| io_error(to_dir, source))?;
    for entry in std::fs::read_dir(to_dir).map_err(|source| io_error(to_dir, source))? {
        let entry = entry.map_err(|source| io_error(to_dir, source))?;
        // The leftovers of an interrupted restore are overwritten.
        if (entry.file_name().to_string_lossy()).starts_with(RESTORING_NAME) {
            continue;
        }
        return Err(OpenError::NotEmpty {
            path: to_dir.to_owned(),
            entry: entry.file_name().to_string_lossy().into_owned(),
        });
    }
    let partial = to_dir.join(RESTORING_NAME);
    let new = to_dir.join(format!("{RESTORING_NAME}-new"));
    let restored = restore_to(from, (&partial, &new), to_dir);
    for file in [new, partial] {
        // The file may not exist, and the original error is the one to report.
        let _ = std::fs::remove_file(file);
    }
    restored
}

fn restore_to(
    from: &Path,
    (partial, new): (&Path, &Path),
    to_dir: &Path,
) -> Result<RestoreSummary, OpenError> {
    std::fs::File::open(from).map_err(|source| io_error(from, source))?;
    // Opening a file may write to it, and the backup must stay as it is.
    std::fs::copy(from, partial).map_err(|source| io_error(partial, source))?;
    #[cfg(unix)]
    {
        // The store contains Secrets, so do not inherit the permissions of the backup.
        use std::os::unix::fs::PermissionsExt as _;
        std::fs::set_permissions(partial, std::fs::Permissions::from_mode(0o600))
            .map_err(|source| io_error(partial, source))?;
    }
    let (revision, objects) =
        copy_file(partial, new, REVISION_GAP).map_err(|error| match error {
            OpenError::Io { ref path, .. } if path == new => error,
            _ => error.with_path(from),
        })?;
    // `partial` exists until the store does, so that no start takes an interrupted restore for an empty directory.
    std::fs::rename(new, partial).map_err(|source| io_error(partial, source))?;
    let path = to_dir.join(FILE_NAME);
    std::fs::rename(partial, &path).map_err(|source| io_error(&path, source))?;
    sync_dir(to_dir)?;
    Ok(RestoreSummary { revision, objects })
}

impl OpenError {
    /// Replaces the path in the error, so that it names the user's file instead of a temporary copy.
    pub(crate) fn with_path(mut self, file: &Path) -> Self {
        match &mut self {
            Self::Locked { path }
            | Self::NotWritable { path, .. }
            | Self::Damaged { path, .. }
            | Self::Foreign { path, .. }
            | Self::Format { path, .. }
            | Self::NotEmpty { path, .. }
            | Self::Io { path, .. } => file.clone_into(path),
            Self::Etcd { .. } => {}
        }
        self
    }
}
