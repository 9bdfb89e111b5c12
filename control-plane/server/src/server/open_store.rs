//! Opens the store at start-up. It refuses to go on if data is missing or incomplete, where a fresh start would look healthy.

use std::path::Path;

use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_identity::pki::{admin_ledger, ca_files, shared_ca};
use evenkeel_store::{Keyring, Store, StoreOptions};

use super::{ServeError, encryption};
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

/// Opens the store with its encryption keys, and agrees on the CA with the other replicas.
pub(super) async fn open(settings: &Settings) -> Result<Store, ServeError> {
    let (dir, key_file) = (&settings.data_dir, settings.encryption_key_file.as_deref());
    check_readable(dir)?;
    let (keyring, options) = (
        Keyring::default(),
        StoreOptions::new(evenkeel_kinds::attributes()),
    );
    let has_keys = key_file
        .map(|path| encryption::load_keys(path, &keyring))
        .transpose()?;
    let explain = |error: ServeError| match key_file {
        Some(path)
            if has_keys == Some(false) && error.to_string().contains("--encryption-key-file") =>
        {
            ServeError::NoKeyFile(path.to_owned())
        }
        _ => error,
    };
    let mut store = match &settings.storage {
        Storage::Embedded => {
            if was_used(dir) && !Store::exists(dir) {
                let what = format!(
                    "{} was in use, but store.redb is missing and --store is not set",
                    dir.display()
                );
                reject_loss(settings, what, "with an empty store")?;
            }
            check_ca(settings)?;
            Store::open_with_keys(dir, options.clone(), keyring.clone())
                .await
                .map_err(|error| explain(error.into()))?
        }
        Storage::Etcd(etcd) => {
            let opened =
                Store::open_etcd_with_renewal(etcd, options.clone(), keyring.clone()).await;
            let (store, renewal) = opened.map_err(|error| explain(ServeError::Etcd(error)))?;
            let files = settings.etcd_tls_files.clone();
            tokio::spawn(super::etcd_tls::reload(files, (**etcd).clone(), renewal));
            store
        }
    };
    if store.has_unfinished_migration() {
        return Err(ServeError::UnfinishedMigration);
    }
    let (is_empty, has_shared_ca) = (
        store.statistics().objects == 0,
        store.is_shared() && store.state(shared_ca::STATE_KEY).is_some(),
    );
    if store.is_shared() && !has_shared_ca {
        if is_empty && was_used(dir) {
            let what = format!(
                "{} was in use, but the etcd prefix of --store is empty",
                dir.display()
            );
            reject_loss(settings, what, "with an empty store")?;
        }
        check_ca(settings)?;
    }
    if !is_empty
        && !has_shared_ca
        && settings.ca_files.is_none()
        && !dir.join("pki/ca.crt").exists()
    {
        if store.is_shared() {
            let what =
                "etcd has data but no CA, and neither pki/ca.crt nor --ca-cert is there".to_owned();
            reject_loss(
                settings,
                what,
                "with a new CA, which makes every agent join again",
            )?;
        }
        tracing::warn!(
            "the store has data but pki/ has no CA; a new one is generated, so every agent must join again"
        );
    }
    // This stops the replicas of an earlier release, so it comes after the checks that could keep this one from starting.
    evenkeel_control_plane_migrate::run(&store).await?;
    if let Some(path) = key_file {
        if has_keys == Some(false) {
            encryption::create_key_file(path)?;
            encryption::load_keys(path, &keyring)?;
        }
        // Other replicas may be using a shared store that has data, so its leader decides when to switch keys.
        if !store.is_shared() || (is_empty && store.active_key().is_none()) {
            store
                .activate_preferred_key(None)
                .await
                .map_err(ServeError::Encryption)?;
        }
        if !store.is_shared() {
            store = store.purge_old_content(dir, options).await?;
        }
    } else {
        tracing::warn!(
            "Secrets are not encrypted in the store and its backups: set --encryption-key-file"
        );
    }
    if store.is_shared() && settings.ca_files.is_none() {
        shared_ca::ensure(&store, &dir.join("pki"), clock::now()).await?;
    }
    Ok(store)
}
