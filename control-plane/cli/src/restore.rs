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
use evenkeel_hosted::reconcile::pending_harm;
use evenkeel_store::{ListQuery, OpenError, Scope, Store};

use super::DataDir;

#[derive(Debug, Args)]
pub struct RestoreFlags {
    #[command(flatten)]
    pub data: DataDir,

    /// The backup file to restore
    #[arg(long, env = "EVENKEEL_RESTORE_FROM", value_name = "FILE")]
    pub from: PathBuf,

    /// The data directory that the restore replaces, if its store is still readable. The removals and revocations that the restore
    /// undoes are then listed exactly
    #[arg(long, env = "EVENKEEL_RESTORE_REPLACES", value_name = "DIR")]
    pub replaces: Option<PathBuf>,
}

/// An error of `restore`.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Open(#[from] OpenError),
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
    is_encrypted: bool,
    cloud_operations: Vec<String>,
}

impl Access {
    async fn read(dir: &Path) -> Result<Self, OpenError> {
        let store = Store::open_without_decrypting(dir).await?;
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
        let access = Self {
            cloud_operations: cloud_operations.collect(),
            clusters: list(fleet::resource())
                .map(|cluster| cluster.key.name().to_owned())
                .collect(),
            removals: removals.all(),
            revoked: RevocationList::clone(&removals.revocations().current()),
            is_encrypted: store.is_encrypted(),
        };
        store.close().await.map_err(|error| OpenError::Io {
            path: dir.to_owned(),
            source: std::io::Error::other(error),
        })?;
        Ok(access)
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
pub(crate) async fn run(flags: &RestoreFlags) -> Result<String, RestoreError> {
    let replaced = match &flags.replaces {
        Some(dir) if !Store::exists(dir) => return Err(RestoreError::NoStore(dir.clone())),
        Some(dir) => Some(Access::read(dir).await.map_err(RestoreError::Replaced)?),
        None => None,
    };
    let dir = &flags.data.data_dir;
    let restored = evenkeel_store::restore(&flags.from, dir)?;
    let access = Access::read(dir).await?;
    let mut lines = vec![format!(
        "{} holds {} objects at revision {}; a backup does not include the CA or admin.kubeconfig: \
         copy pki/ as well, or all agents must join again",
        dir.display(),
        restored.objects,
        restored.revision
    )];
    if access.is_encrypted {
        lines.push("its Secrets are encrypted: start with the --encryption-key-file of the time of the backup, or a later one that kept those keys".to_owned());
    }
    lines.push("what has changed or moved in the members since the backup stays as it is; `status` lists it once the agents have reported".to_owned());
    if !access.cloud_operations.is_empty() {
        lines.push(format!(
            "these cloud operations were pending, and now wait for a confirmation:\n  {}",
            access.cloud_operations.join("\n  ")
        ));
    }
    match replaced.map(|replaced| access.undone(&replaced)) {
        Some(undone) if undone.is_empty() => lines.push("nothing was removed or revoked since the backup".to_owned()),
        Some(undone) => lines.push(format!("these credentials work again, so remove or revoke them once more:\n  {}", undone.join("\n  "))),
        None => lines.push(format!(
            "credentials that were revoked since the backup work again, also those of removed clusters; --replaces lists them exactly\n\
             delete again any of these clusters that you have removed since: {}",
            if access.clusters.is_empty() { "(the backup has none)".to_owned() } else { access.clusters.join(", ") }
        )),
    }
    Ok(lines.join("\n"))
}
