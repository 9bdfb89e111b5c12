//! The file lock that allows only one process per data directory.

use std::{
    fs::{File, TryLockError},
    io,
    path::{Path, PathBuf},
};

/// An error in locking a data directory.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    #[error("--data-dir: another evenkeel-control-plane is using {path}", path = path.display())]
    InUse { path: PathBuf },
    #[error("--data-dir: {path}: {error}", path = path.display())]
    Unusable { path: PathBuf, error: io::Error },
}

/// An exclusive lock on a data directory. The operating system releases it when the process exits, even after a crash.
#[derive(Debug)]
pub struct DirLock {
    _file: File,
}

impl DirLock {
    /// Creates the directory if necessary, and locks it.
    pub fn acquire(dir: &Path) -> Result<Self, LockError> {
        std::fs::create_dir_all(dir).map_err(|error| unusable(dir, error))?;
        Self::acquire_existing(dir)
    }

    /// Locks an existing directory.
    pub fn acquire_existing(dir: &Path) -> Result<Self, LockError> {
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(dir.join("lock"))
            .map_err(|error| unusable(dir, error))?;
        match file.try_lock() {
            Ok(()) => Ok(Self { _file: file }),
            Err(TryLockError::WouldBlock) => Err(LockError::InUse {
                path: dir.to_owned(),
            }),
            Err(TryLockError::Error(error)) => Err(unusable(dir, error)),
        }
    }
}

fn unusable(dir: &Path, error: io::Error) -> LockError {
    LockError::Unusable {
        path: dir.to_owned(),
        error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_can_be_locked_only_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        assert!(matches!(
            DirLock::acquire_existing(&path),
            Err(LockError::Unusable { .. })
        ));
        let first = DirLock::acquire(&path).unwrap();
        assert!(matches!(
            DirLock::acquire(&path),
            Err(LockError::InUse { .. })
        ));
        drop(first);
        assert!(DirLock::acquire(&path).is_ok());
    }
}
