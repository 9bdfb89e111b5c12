//! The `backup` command.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use evenkeel_store::Store;
use http::Method;
use serde_json::json;

use super::{
    DataDir,
    remote::{AdminClient, AdminClientError},
};
use crate::server::{
    admin_route::Operation as _,
    backup::Backup,
    lock::{DirLock, LockError},
};

/// The timeout for a running control plane to write the backup.
const BACKUP_TIMEOUT: Duration = Duration::from_hours(1);

#[derive(Debug, Args)]
pub struct BackupFlags {
    #[command(flatten)]
    pub data: DataDir,
    /// The backup file to create. It must not exist. A running control plane writes it itself, so it needs access to the path
    #[arg(long, env = "EVENKEEL_BACKUP_TO", value_name = "FILE")]
    pub to: PathBuf,
}

/// An error of `backup`.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("--to: {path} already exists", path = .0.display())]
    Exists(PathBuf),
    #[error("--data-dir: {path} has no store.redb", path = .0.display())]
    NoStore(PathBuf),
    #[error("--to: {path}: {error}", path = path.display())]
    Path {
        path: PathBuf,
        error: std::io::Error,
    },
    #[error(transparent)]
    Remote(#[from] AdminClientError),
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Open(#[from] evenkeel_store::OpenError),
    #[error("failed to write the backup: {0}")]
    Write(String),
}

/// Writes a backup through the running control plane, or directly from the store if none is running.
pub async fn backup(flags: &BackupFlags) -> Result<String, BackupError> {
    if flags.to.exists() {
        return Err(BackupError::Exists(flags.to.clone()));
    }
    let to = std::path::absolute(&flags.to).map_err(|error| BackupError::Path {
        path: flags.to.clone(),
        error,
    })?;
    let dir = &flags.data.data_dir;
    match DirLock::acquire_existing(dir) {
        Ok(_) if !Store::exists(dir) => Err(BackupError::NoStore(dir.clone())),
        Ok(lock) => {
            let store = Store::open_without_decrypting(dir).await?;
            let revision = store
                .backup(&to)
                .await
                .map_err(|error| BackupError::Write(error.to_string()))?;
            store
                .close()
                .await
                .map_err(|error| BackupError::Write(error.to_string()))?;
            drop(lock);
            Ok(format!("{} holds revision {revision}", to.display()))
        }
        Err(LockError::InUse { .. }) => {
            let remote = AdminClient::open(dir)?;
            let request = json!({"to": to});
            let response = remote
                .call(Method::POST, Backup::PATH, Some(&request), BACKUP_TIMEOUT)
                .await?;
            Ok(format!(
                "{} holds revision {}, written by the running control plane",
                to.display(),
                response["revision"]
            ))
        }
        Err(error) => Err(error.into()),
    }
}
