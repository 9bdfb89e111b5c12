//! The endpoint that writes a backup of the running server.

use std::path::PathBuf;

use evenkeel_api::{auth::UserInfo, status::StatusError};
use evenkeel_store::Store;
use serde::Deserialize;
use serde_json::{Value, json};

use super::admin_route::Operation;

/// Writes a backup to a file on the server's machine.
pub struct Backup(pub Store);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupRequest {
    to: PathBuf,
}

impl Operation for Backup {
    type Request = BackupRequest;
    const PATH: &'static str = "/evenkeel/backup";
    const ACTION: &'static str = "create a backup, because it holds every Secret";

    async fn run(
        &self,
        user: &UserInfo,
        BackupRequest { to }: BackupRequest,
    ) -> Result<Value, StatusError> {
        if !to.is_absolute() {
            return Err(StatusError::bad_request("\"to\" is not an absolute path"));
        }
        if to.exists() {
            return Err(StatusError::bad_request(format!(
                "{} already exists",
                to.display()
            )));
        }
        let revision = self.0.backup(&to).await.map_err(|error| {
            StatusError::internal(format!(
                "failed to copy the store to {}: {error}",
                to.display()
            ))
        })?;
        tracing::info!(to = %to.display(), %revision, user = user.name, "backup written");
        Ok(json!({"to": to, "revision": revision.0}))
    }
}
