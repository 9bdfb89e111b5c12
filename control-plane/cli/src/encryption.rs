//! The `encryption` command, which shows and rotates the key that encrypts the store of a running control plane.

use clap::Subcommand;
use evenkeel_control_plane_server::server::encryption::{
    Encryption, EncryptionRequest, EncryptionStatus,
};

use super::remote::{AdminClientError, Connection};

#[derive(Debug, Subcommand)]
pub enum EncryptionCommand {
    /// Show the key in use, and how much is left to encrypt with it
    Status(Connection),
    /// Add a new first key to the control plane's key file. The store is then re-encrypted in the background
    Rotate(Connection),
}

/// Runs an `encryption` subcommand, and returns the text for standard output.
pub(crate) async fn run(command: &EncryptionCommand) -> Result<String, AdminClientError> {
    let (data, request) = match command {
        EncryptionCommand::Status(data) => (data, EncryptionRequest::Status),
        EncryptionCommand::Rotate(data) => (data, EncryptionRequest::Rotate),
    };
    let status: EncryptionStatus = data.open().await?.run::<Encryption, _>(&request).await?;
    let key = status.active_key.clone().unwrap_or_default();
    let mut lines = vec![match status.remaining {
        0 => format!("everything is encrypted with the key {key}"),
        remaining => format!(
            "writes are encrypted with the key {key}, and {remaining} stored value(s) are not yet"
        ),
    }];
    let first = status.first_key.unwrap_or_default();
    if status.differing_replicas > 0 {
        lines.push(format!(
            "{} other replica(s) do not have {first} as their first key: give all replicas the same key file",
            status.differing_replicas
        ));
    } else if first != key {
        lines.push(format!("the store is switching to the key {first}"));
    }
    if matches!(request, EncryptionRequest::Rotate) {
        lines.push("the key file has changed: back it up again".to_owned());
    }
    Ok(lines.join("\n"))
}
