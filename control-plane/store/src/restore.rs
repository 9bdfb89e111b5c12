//! Restore of an embedded store from a backup file.

use std::{path::Path, sync::Arc};

use crate::{
    OpenError, Revision, backup,
    engine::embedded::{
        FILE_NAME, RESTORING_NAME, io_error, mark_restored, rewrite::NewFile, sync_dir,
    },
};

/// The revisions that a restore skips. The next start sees the gap, and so knows of the restore before any agent has connected.
pub const REVISION_GAP: u64 = 1_000_000_000;
/// What the directory may have already: a new volume has the first, and the keys may be copied before the restore.
const HARMLESS_ENTRIES: [&str; 2] = ["lost+found", "pki"];

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreSummary {
    /// The revision of the restored store, which is [`REVISION_GAP`] ahead of the backup.
    pub revision: Revision,
    pub objects: u64,
    /// The ID of the key that the store needs. That of an earlier format may need none.
    pub key_id: Option<Arc<str>>,
}

/// Restores a backup, or a store file, into an empty or missing directory. That needs no key. The whole backup is verified before the
/// store file appears, so an invalid backup leaves no file behind.
///
/// Clients that resume from an earlier revision get an Expired error and relist.
pub fn restore(from: &Path, to_dir: &Path) -> Result<RestoreSummary, OpenError> {
    std::fs::create_dir_all(to_dir).map_err(|source| io_error(to_dir, source))?;
    for entry in std::fs::read_dir(to_dir).map_err(|source| io_error(to_dir, source))? {
        let entry = entry.map_err(|source| io_error(to_dir, source))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with(RESTORING_NAME) {
            // It is the leftover of an interrupted restore.
            std::fs::remove_file(entry.path()).map_err(|source| io_error(&entry.path(), source))?;
        } else if !HARMLESS_ENTRIES.contains(&name.as_str()) {
            return Err(OpenError::NotEmpty {
                path: to_dir.to_owned(),
                entry: name,
            });
        }
    }
    std::fs::File::open(from).map_err(|source| io_error(from, source))?;
    // `partial` exists until the store does, so that no start takes an interrupted restore for an empty directory.
    let partial = to_dir.join(RESTORING_NAME);
    let written = if backup::is_backup(from) {
        write_backup(from, &partial)
    } else {
        copy_store_file(from, &partial)
    };
    let summary = written.inspect_err(|_| {
        // The file may not exist, and the original error is the one to report.
        let _ = std::fs::remove_file(&partial);
    })?;
    let path = to_dir.join(FILE_NAME);
    std::fs::rename(&partial, &path).map_err(|source| io_error(&path, source))?;
    sync_dir(to_dir)?;
    Ok(summary)
}

fn write_backup(from: &Path, to: &Path) -> Result<RestoreSummary, OpenError> {
    let mut file = NewFile::create(to)?;
    let summary = backup::read(from, |entry, value| {
        file.insert(entry, value)
            .map_err(|source| io_error(to, source))
    })?;
    let revision = Revision(summary.revision.0.saturating_add(REVISION_GAP));
    file.finish(revision, revision, &summary.key_id)?;
    Ok(RestoreSummary {
        revision,
        objects: summary.objects,
        key_id: Some(summary.key_id),
    })
}

fn copy_store_file(from: &Path, to: &Path) -> Result<RestoreSummary, OpenError> {
    // Opening a file may write to it, and the backup must stay as it is.
    std::fs::copy(from, to).map_err(|source| io_error(to, source))?;
    #[cfg(unix)]
    {
        // An earlier format has Secrets in plain text, so do not inherit the permissions of the backup.
        use std::os::unix::fs::PermissionsExt as _;
        std::fs::set_permissions(to, std::fs::Permissions::from_mode(0o600))
            .map_err(|source| io_error(to, source))?;
    }
    mark_restored(to).map_err(|error| error.with_path(from))
}

impl OpenError {
    /// Replaces the path in the error, so that it names the user's file instead of a temporary copy.
    pub(crate) fn with_path(mut self, file: &Path) -> Self {
        match &mut self {
            Self::Locked { path }
            | Self::NotWritable { path, .. }
            | Self::Damaged { path, .. }
            | Self::MissingKey { path, .. }
            | Self::Foreign { path, .. }
            | Self::Format { path, .. }
            | Self::NotEmpty { path, .. }
            | Self::Io { path, .. } => file.clone_into(path),
            Self::Etcd { .. } => {}
        }
        self
    }
}
