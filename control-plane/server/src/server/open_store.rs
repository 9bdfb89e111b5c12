//! Opens the store at start-up. It refuses to go on if data is missing or incomplete, where a fresh start would look healthy.

use std::path::Path;

use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_identity::pki::{
    admin_ledger,
    ca_files::{self, StoredCa},
    shared_ca,
};
use evenkeel_store::{Keyring, Store, StoreOptions, engine::etcd::EtcdOptions};

use super::{ServeError, key_files::KeyFiles};
use crate::config::{Settings, storage::Storage};

/// Returns whether a control plane has served from a data directory.
fn was_used(dir: &Path) -> bool {
    ["admin.kubeconfig", admin_ledger::FILE_NAME]
        .iter()
        .any(|name| dir.join(name).exists())
}

/// Fails because `what` is missing, unless `--reinitialize` is set.
fn reject_loss(
    settings: &Settings,
    what: String,
    consequence: &'static str,
) -> Result<(), ServeError> {
    if !settings.reinitialize {
        return Err(ServeError::Lost { what, consequence });
    }
    tracing::warn!("{what}; --reinitialize is set, so the control plane starts {consequence}");
    Ok(())
}

/// Fails if the process may not look at a file of the data directory, which must not count as its loss.
fn check_readable(dir: &std::path::Path) -> Result<(), ServeError> {
    for path in ["pki/ca.crt", "pki/ca.key", "store.redb"].map(|name| dir.join(name)) {
        if let Err(error) = path.try_exists() {
            return Err(ServeError::Unreadable { path, error });
        }
    }
    Ok(())
}

/// Checks that a generated CA is present, or has never existed.
fn check_ca(settings: &Settings) -> Result<(), ServeError> {
    let dir = &settings.data_dir;
    let has = |name: &str| dir.join("pki").join(name).exists();
    if settings.ca_files.is_some()
        || has("ca.crt")
        || has(ca_files::JOURNAL)
        || !(was_used(dir) || has("ca.key"))
    {
        return Ok(());
    }
    let what = format!(
        "{} was in use, but pki/ca.crt is missing and --ca-cert is not set",
        dir.display()
    );
    reject_loss(
        settings,
        what,
        "with a new CA, which makes every agent join again",
    )
}

pub(super) fn key_files(settings: &Settings) -> KeyFiles {
    KeyFiles {
        data_dir: settings.data_dir.clone(),
        key_file: settings.encryption_key_file.clone(),
        ca_key: settings.ca_files.as_ref().map(|files| files.key.clone()),
    }
}

/// Returns whether the key file is missing, and is to be derived from a generated CA.
fn needs_ca_for_key(settings: &Settings) -> bool {
    let keys = key_files(settings);
    keys.key_file.is_none() && keys.ca_key.is_none() && !keys.path().exists()
}

fn has_ca(settings: &Settings) -> bool {
    settings.ca_files.is_some() || settings.data_dir.join("pki/ca.crt").exists()
}

async fn open_embedded(
    settings: &Settings,
    options: StoreOptions,
    keyring: Keyring,
) -> Result<Store, ServeError> {
    let dir = &settings.data_dir;
    if was_used(dir) && !Store::exists(dir) {
        let what = format!(
            "{} was in use, but store.redb is missing and --store is not set",
            dir.display()
        );
        reject_loss(settings, what, "with an empty store")?;
    }
    let keys = key_files(settings);
    // No key is made for a store that needs one which is gone.
    if !keys.path().exists() {
        Store::check_key(dir, &keyring)?;
    }
    let had_ca = has_ca(settings);
    if needs_ca_for_key(settings) {
        check_ca(settings)?;
        StoredCa::ensure(&dir.join("pki"), clock::now())?;
    }
    keys.ensure(&keyring)?;
    let store = Store::open(dir, options, keyring).await?;
    if store.state(shared_ca::STATE_KEY).is_none() {
        check_ca(settings)?;
        if !had_ca && store.statistics().objects > 0 {
            tracing::warn!(
                "the store has data but pki/ has no CA; a new one is generated, so every agent must join again"
            );
        }
    }
    store
        .activate_preferred_key(None)
        .await
        .map_err(ServeError::Encryption)?;
    Ok(store)
}

async fn open_etcd(
    settings: &Settings,
    etcd: &EtcdOptions,
    options: StoreOptions,
    keyring: Keyring,
) -> Result<Store, ServeError> {
    let dir = &settings.data_dir;
    let opened = Store::open_etcd(etcd, options, keyring.clone()).await;
    let (store, renewal) = opened.map_err(ServeError::Etcd)?;
    let files = settings.etcd_tls_files.clone();
    tokio::spawn(super::etcd_tls::reload(files, etcd.clone(), renewal));
    if store.has_unfinished_migration() {
        return Err(ServeError::UnfinishedMigration);
    }
    let is_empty = store.statistics().objects == 0;
    if store.state(shared_ca::STATE_KEY).is_none() {
        if is_empty && was_used(dir) {
            let what = format!(
                "{} was in use, but the etcd prefix of --store is empty",
                dir.display()
            );
            reject_loss(settings, what, "with an empty store")?;
        }
        check_ca(settings)?;
        if !is_empty && !has_ca(settings) {
            let what = "etcd has data but no CA, and neither pki/ca.crt nor --ca-cert is there";
            let consequence = "with a new CA, which makes every agent join again";
            reject_loss(settings, what.to_owned(), consequence)?;
        }
    } else if needs_ca_for_key(settings) && !has_ca(settings) {
        // The data directory may not outlive this replica, as in the chart, and nothing else would have the key.
        return Err(ServeError::NoKeyForEtcd);
    }
    if needs_ca_for_key(settings) {
        StoredCa::ensure(&dir.join("pki"), clock::now())?;
    }
    key_files(settings).ensure(&keyring)?;
    Ok(store)
}

/// Opens the store with its encryption keys, converts it, and agrees with it on the CA.
pub(super) async fn open(settings: &Settings) -> Result<Store, ServeError> {
    let dir = &settings.data_dir;
    check_readable(dir)?;
    let keyring = Keyring::default();
    key_files(settings).load(&keyring)?;
    let options = StoreOptions::new(evenkeel_kinds::attributes());
    let store = match &settings.storage {
        Storage::Embedded => open_embedded(settings, options, keyring).await?,
        Storage::Etcd(etcd) => open_etcd(settings, etcd, options, keyring).await?,
    };
    if store.has_unfinished_migration() {
        return Err(ServeError::UnfinishedMigration);
    }
    key_files(settings).record_path()?;
    // This stops the replicas of an earlier release, so it comes after the checks that could keep this one from starting.
    evenkeel_control_plane_migrate::run(&store, clock::now_micros).await?;
    if settings.ca_files.is_none() {
        shared_ca::ensure(&store, &dir.join("pki"), clock::now()).await?;
    }
    Ok(store)
}
