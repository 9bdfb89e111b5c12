//! Keeps the store encrypted with the first key of its [key file](super::key_files).
//!
//! Every replica reloads the file and announces its first key. The leader switches the store to that key once all replicas
//! announce the same one, and then re-encrypts what is stored.

use std::{path::PathBuf, sync::Arc, time::Duration};

use evenkeel_api::{auth::UserInfo, status::StatusError};
use evenkeel_control_plane_clusters::cluster_health::relay;
use evenkeel_control_plane_common::admin_route::{Operation, internal};
use evenkeel_control_plane_identity::pki::files;
use evenkeel_runtime::Runtime;
use evenkeel_store::{Fence, Keyring, Store};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{key_files::load_file, periodic::repeat};

const PERIOD: Duration = Duration::from_secs(1);
/// The prefix of the notice with a replica's first key.
const KEY_NOTICE: &str = "key/";

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EncryptionRequest {
    Status,
    Rotate,
}

/// The state of the encryption.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EncryptionStatus {
    /// The ID of the key that writes are encrypted with.
    pub active_key: Option<Arc<str>>,
    /// The ID of the first key in this replica's file.
    pub first_key: Option<Arc<str>>,
    /// The number of other replicas whose file has another first key, or which have none.
    pub differing_replicas: usize,
    /// The number of values that are not encrypted with the active key yet.
    pub remaining: usize,
}

/// The key file of a running control plane.
#[derive(Clone)]
pub struct Encryption {
    pub store: Store,
    pub key_file: PathBuf,
    pub replica: Arc<str>,
    /// Serializes rewrites of the key file.
    pub rotating: Arc<parking_lot::Mutex<()>>,
}

impl Encryption {
    /// Reloads the key file and announces its first key until the runtime stops. Every replica does this.
    pub(crate) fn start_reloading(&self, runtime: &Runtime) {
        // The store of a simulation has no key.
        if self.store.active_key().is_none() {
            return;
        }
        let this = self.clone();
        runtime.spawn_task(repeat("reload the encryption keys", PERIOD, move || {
            let this = this.clone();
            async move { this.reload().await }
        }));
    }

    async fn reload(&self) -> Result<(), String> {
        if !load_file(&self.key_file, self.store.keyring()).map_err(|error| error.to_string())? {
            return Err(format!(
                "{} is gone, and the control plane cannot start without it",
                self.key_file.display()
            ));
        }
        let first = self.store.keyring().preferred().unwrap_or_default();
        if self.store.is_shared() && !self.announces(&self.replica, &first) {
            let posted = self
                .store
                .post(
                    &format!("{KEY_NOTICE}{}", self.replica),
                    first.to_string().into(),
                )
                .await;
            posted.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn announces(&self, replica: &str, key: &str) -> bool {
        let notices = self.store.notices();
        notices.iter().any(|(name, announced)| {
            name.strip_prefix(KEY_NOTICE) == Some(replica) && announced == key
        })
    }

    /// Counts the other replicas that do not announce this one's first key. One that has just started may show only by its heartbeat relay.
    fn differing_replicas(&self) -> usize {
        let Some(first) = self.store.keyring().preferred() else {
            return 0;
        };
        let notices = self.store.notices();
        let replicas = notices.iter().filter_map(|(name, _)| {
            name.strip_prefix(relay::BEAT)
                .or(name.strip_prefix(KEY_NOTICE))
        });
        let differing = replicas
            .filter(|replica| *replica != &*self.replica && !self.announces(replica, &first));
        differing.collect::<std::collections::BTreeSet<_>>().len()
    }

    /// Switches to the first key and re-encrypts until the runtime stops. Only the leader does this.
    pub(crate) fn start_reencrypting(&self, runtime: &Runtime, leader: Option<Fence>) {
        if self.store.active_key().is_some() {
            let this = self.clone();
            runtime.spawn_task(repeat(
                "encrypt the store with the first key",
                PERIOD,
                move || {
                    let (this, leader) = (this.clone(), leader.clone());
                    async move { this.reencrypt(leader.as_ref()).await }
                },
            ));
        }
    }

    async fn reencrypt(&self, leader: Option<&Fence>) -> Result<(), String> {
        let is_switch_due = self.store.active_key() != self.store.keyring().preferred();
        let differing = if is_switch_due {
            self.differing_replicas()
        } else {
            0
        };
        if is_switch_due && differing == 0 {
            self.store
                .activate_preferred_key(leader)
                .await
                .map_err(|error| error.to_string())?;
        }
        let count = self
            .store
            .reencrypt(leader)
            .await
            .map_err(|error| error.to_string())?;
        if count > 0 {
            tracing::info!(
                count,
                key = self.store.active_key().as_deref(),
                "stored values re-encrypted"
            );
        }
        match differing {
            0 => Ok(()),
            count => Err(format!(
                "{count} other replica(s) do not have the same first key in their key file"
            )),
        }
    }

    /// Puts a new key before the others in the key file.
    fn rotate(&self) -> Result<(), StatusError> {
        let _alone = self.rotating.lock();
        let path = std::fs::canonicalize(&self.key_file).map_err(internal)?;
        let old = files::read(&path).map_err(internal)?;
        let text = Keyring::generate_line().map_err(internal)? + old.trim_start_matches('\u{feff}');
        Keyring::parse(&text)
            .map_err(|_| internal(format!("{} is not a valid key file", path.display())))?;
        files::write_private(&path, text.as_bytes()).map_err(|error| {
            internal(format!(
                "failed to write {error}; add a new first line to the key file yourself"
            ))
        })?;
        self.store.keyring().load(&text).map_err(internal)
    }
}

impl Operation for Encryption {
    type Request = EncryptionRequest;
    const PATH: &'static str = "/evenkeel/encryption";
    const ACTION: &'static str = "manage the encryption keys";

    async fn run(&self, _: &UserInfo, request: EncryptionRequest) -> Result<Value, StatusError> {
        if matches!(request, EncryptionRequest::Rotate) {
            self.rotate()?;
        }
        Ok(json!(EncryptionStatus {
            active_key: self.store.active_key(),
            first_key: self.store.keyring().preferred(),
            differing_replicas: self.differing_replicas(),
            remaining: self.store.awaiting_encryption(),
        }))
    }
}
