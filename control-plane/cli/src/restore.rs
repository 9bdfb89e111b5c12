//! The `restore` command, which also says what going back in time undoes.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use clap::Args;
use evenkeel_control_plane_common::{
    cache::{fleet, topology},
    clock,
};
use evenkeel_control_plane_identity::registration::{
    removals::{Removal, Removals},
    revocations::RevocationList,
};
use evenkeel_control_plane_server::server::key_files::{KeyFileError, KeyFiles};
use evenkeel_hosted::reconcile::pending_harm;
use evenkeel_store::{Keyring, ListQuery, OpenError, Scope, Snapshot, Store};

use super::DataDir;

#[derive(Debug, Args)]
pub struct RestoreFlags {
    #[command(flatten)]
    pub data: DataDir,

    /// The backup file to restore
    #[arg(long, env = "EVENKEEL_RESTORE_FROM", value_name = "FILE")]
    pub from: PathBuf,

    /// The data directory that the restore replaces, if its store is still readable. The removals and revocations that the backup
    /// lacks are then listed exactly
    #[arg(long, env = "EVENKEEL_RESTORE_REPLACES", value_name = "DIR")]
    pub replaces: Option<PathBuf>,

    /// File with the keys of the backup. With it, or with pki/ in the data directory, the restored store is decrypted as a check
    #[arg(long, env = "EVENKEEL_ENCRYPTION_KEY_FILE", value_name = "FILE")]
    pub encryption_key_file: Option<PathBuf>,
}

/// An error of `restore`.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    KeyFile(#[from] KeyFileError),
    #[error("the backup is restored, but failed its check: {0}")]
    Unreadable(OpenError),
    #[error("--replaces: {0}")]
    Replaced(OpenError),
    #[error("--replaces: {} has no store.redb", .0.display())]
    NoStore(PathBuf),
}

/// The clusters, the revoked credentials and the pending cloud operations of one store.
struct Access {
    clusters: Vec<String>,
    removals: BTreeMap<String, Removal>,
    revoked: RevocationList,
    cloud_operations: Vec<String>,
}

impl Access {
    fn read(dir: &Path, keyring: &Keyring) -> Result<Self, OpenError> {
        let store = Snapshot::read(dir, keyring)?.into_store();
        let list = |resource| {
            let listing = store.list(&Scope::all(resource), &ListQuery::default(), &|_| true);
            listing.into_iter().flat_map(|listing| listing.objects)
        };
        let cloud_operations = list(topology::hosted()).flat_map(|hosted| {
            let object = serde_json::from_slice(&hosted.json).unwrap_or_default();
            let lines = pending_harm(&object, clock::now()).into_iter();
            lines.map(move |line| format!("HostedCluster {} {line}", hosted.key.name()))
        });
        let removals = Removals::new(store.clone());
        Ok(Self {
            cloud_operations: cloud_operations.collect(),
            clusters: list(fleet::resource())
                .map(|cluster| cluster.key.name().to_owned())
                .collect(),
            removals: removals.all(),
            revoked: RevocationList::clone(&removals.revocations().current()),
        })
    }

    /// Describes what a later state of the store has revoked and this one has not.
    fn undone(&self, later: &Self) -> Vec<String> {
        let clusters = later
            .removals
            .iter()
            .filter(|(name, removal)| self.removals.get(*name) != Some(removal));
        let users = later
            .revoked
            .users
            .iter()
            .filter(|(name, time)| self.revoked.users.get(*name) != Some(time));
        let certificates = later
            .revoked
            .certificates
            .iter()
            .filter(|(id, _)| !self.revoked.certificates.contains_key(*id));
        let clusters = clusters.map(|(name, removal)| {
            format!("the cluster {name}, removed or revoked at {}", removal.done)
        });
        let users = users.map(|(name, time)| format!("the user {name:?}, revoked at {time}"));
        clusters
            .chain(users)
            .chain(
                certificates
                    .map(|(_, expiry)| format!("a revoked certificate that expires at {expiry}")),
            )
            .collect()
    }
}

/// Restores a backup into an empty data directory, and returns the text for standard output.
pub(crate) fn run(flags: &RestoreFlags) -> Result<String, RestoreError> {
    let dir = &flags.data.data_dir;
    let keyring = Keyring::default();
    for dir in flags.replaces.iter().chain([dir]) {
        KeyFiles::of_command(dir, flags.encryption_key_file.as_deref())?.load(&keyring)?;
    }
    let replaced = match &flags.replaces {
        Some(dir) if !Store::exists(dir) => return Err(RestoreError::NoStore(dir.clone())),
        Some(dir) => Some(Access::read(dir, &keyring).map_err(RestoreError::Replaced)?),
        None => None,
    };
    let restored = evenkeel_store::restore(&flags.from, dir)?;
    let mut lines = vec![format!(
        "{} holds {} objects at revision {}",
        dir.display(),
        restored.objects,
        restored.revision
    )];
    lines.push(match &restored.key_id {
        Some(id) => format!("it needs the key {id}: copy pki/ as well, and start with the --encryption-key-file that it had, if any"),
        None => "copy pki/ as well, or all agents must join again; the first start encrypts the store".to_owned(),
    });
    lines.push("what has changed or moved in the members since the backup stays as it is; `status` lists it once the agents have reported".to_owned());
    lines.push("credentials that were revoked since the backup work again until the first agent has connected, which also brings back an emergency stop".to_owned());
    let access = match Access::read(dir, &keyring) {
        Ok(access) => access,
        Err(OpenError::MissingKey { .. }) if flags.encryption_key_file.is_none() => {
            lines.push("pending cloud operations now wait for a confirmation; delete again any cluster that you have removed since the backup".to_owned());
            return Ok(lines.join("\n"));
        }
        Err(error) => return Err(RestoreError::Unreadable(error)),
    };
    if !access.cloud_operations.is_empty() {
        lines.push(format!(
            "these cloud operations were pending, and now wait for a confirmation:\n  {}",
            access.cloud_operations.join("\n  ")
        ));
    }
    match replaced.map(|replaced| access.undone(&replaced)) {
        Some(undone) if undone.is_empty() => lines.push("nothing was removed or revoked since the backup".to_owned()),
        Some(undone) => lines.push(format!("the backup lacks these, so remove them once more, and revoke them if no agent connects:\n  {}", undone.join("\n  "))),
        None if access.clusters.is_empty() => {}
        None => lines.push(format!(
            "delete again any of these clusters that you have removed since, which --replaces lists exactly: {}",
            access.clusters.join(", ")
        )),
    }
    Ok(lines.join("\n"))
}
