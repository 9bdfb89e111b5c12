//! The `migrate` command, which copies the store between the data directory and etcd.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_identity::pki::shared_ca::{self, SharedCaError};
use evenkeel_control_plane_server::{
    config::{flags::ServeFlags, storage::Storage},
    server::{
        key_files::{KeyFileError, KeyFiles},
        lock::{DirLock, LockError},
    },
};
use evenkeel_store::{ContentSummary, Keyring, MigrateError, OpenError, Store, StoreOptions};

use super::{DataDir, SettingsError};

/// The direction of the migration. Stop all control planes on both stores first
#[derive(Debug, Subcommand)]
pub enum MigrateCommand {
    /// Copy the embedded store into etcd. The etcd prefix must be empty
    ToEtcd(MigrateFlags),
    /// Copy the store from etcd into a data directory that has no store yet
    FromEtcd(MigrateFlags),
}

/// The data directory and the etcd connection.
#[derive(Debug, Args)]
pub struct MigrateFlags {
    #[command(flatten)]
    pub data: DataDir,
    /// The etcd cluster and key prefix: etcd://HOST:PORT,…/PREFIX, or etcds://… for TLS
    #[arg(long, env = "EVENKEEL_STORE", value_name = "STORE")]
    pub store: String,
    /// PEM file with the CA certificates that verify etcd's serving certificate [default: the system's trust store]
    #[arg(long, env = "EVENKEEL_ETCD_CA", value_name = "FILE")]
    pub etcd_ca: Option<PathBuf>,
    /// PEM file with the client certificate for etcd. Requires --etcd-key
    #[arg(long, env = "EVENKEEL_ETCD_CERT", value_name = "FILE")]
    pub etcd_cert: Option<PathBuf>,
    /// PEM file with the private key of --etcd-cert
    #[arg(long, env = "EVENKEEL_ETCD_KEY", value_name = "FILE")]
    pub etcd_key: Option<PathBuf>,
    /// The user name for etcd authentication. Requires --etcd-password-file
    #[arg(long, env = "EVENKEEL_ETCD_USER", value_name = "NAME")]
    pub etcd_user: Option<String>,
    /// File with the password of --etcd-user
    #[arg(long, env = "EVENKEEL_ETCD_PASSWORD_FILE", value_name = "FILE")]
    pub etcd_password_file: Option<PathBuf>,

    /// File with the keys of the store. The copy is encrypted with the first one [default: the one that the control plane last ran with]
    #[arg(long, env = "EVENKEEL_ENCRYPTION_KEY_FILE", value_name = "FILE")]
    pub encryption_key_file: Option<PathBuf>,
}

/// An error of `migrate`.
#[derive(Debug, thiserror::Error)]
pub enum MigrateCommandError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error("--store: {0:?} is not an etcd:// or etcds:// URL")]
    NotEtcd(String),
    #[error("--data-dir: {path} already has a store", path = .0.display())]
    Exists(PathBuf),
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    KeyFile(#[from] KeyFileError),
    #[error("certificates: {0}")]
    Ca(#[from] SharedCaError),
    #[error(transparent)]
    Migrate(#[from] MigrateError),
    #[error("failed to close the store: {0}")]
    Close(#[from] evenkeel_store::engine::EngineError),
}

/// Copies the store, and returns a summary for standard output.
pub(crate) async fn run(command: &MigrateCommand) -> Result<String, MigrateCommandError> {
    let (MigrateCommand::ToEtcd(flags) | MigrateCommand::FromEtcd(flags)) = command;
    let dir = &flags.data.data_dir;
    let options = StoreOptions::without_attributes();
    let keyring = Keyring::default();
    let keys = KeyFiles::of_command(dir, flags.encryption_key_file.as_deref())?;
    keys.load(&keyring)?;
    let etcd = match Storage::resolve(&flags.storage())? {
        Storage::Etcd(etcd) => {
            Store::open_etcd(&etcd, options.clone(), keyring.clone())
                .await?
                .0
        }
        Storage::Embedded => return Err(MigrateCommandError::NotEtcd(flags.store.clone())),
    };
    let pki = dir.join("pki");
    let (content, destination) = match command {
        MigrateCommand::ToEtcd(_) => {
            let _lock = DirLock::acquire_existing(dir)?;
            if !Store::exists(dir) {
                return Err(MigrateError::Empty.into());
            }
            Store::check_key(dir, &keyring)?;
            keys.ensure(&keyring)?;
            let embedded = Store::open(dir, options, keyring).await?;
            let content = evenkeel_store::migrate(&embedded, &etcd, clock::now_micros()).await?;
            shared_ca::ensure(&etcd, &pki, clock::now()).await?;
            embedded.close().await?;
            (content, flags.store.clone())
        }
        MigrateCommand::FromEtcd(_) => {
            let _lock = DirLock::acquire(dir)?;
            if Store::exists(dir) {
                return Err(MigrateCommandError::Exists(dir.clone()));
            }
            if etcd.state(shared_ca::STATE_KEY).is_some() {
                shared_ca::ensure(&etcd, &pki, clock::now()).await?;
            }
            keys.ensure(&keyring)?;
            let content = evenkeel_store::migrate_into(&etcd, dir, clock::now_micros()).await?;
            (content, dir.display().to_string())
        }
    };
    etcd.close().await?;
    let ContentSummary { objects, checksum } = content;
    Ok(format!(
        "{destination} holds {objects} objects, sha256 {checksum}, identical to the source, which keeps them"
    ))
}

impl MigrateFlags {
    fn storage(&self) -> ServeFlags {
        ServeFlags {
            store: Some(self.store.clone()),
            etcd_ca: self.etcd_ca.clone(),
            etcd_cert: self.etcd_cert.clone(),
            etcd_key: self.etcd_key.clone(),
            etcd_user: self.etcd_user.clone(),
            etcd_password_file: self.etcd_password_file.clone(),
            ..ServeFlags::default()
        }
    }
}
