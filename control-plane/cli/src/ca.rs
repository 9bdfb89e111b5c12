//! The `ca` command, which rotates the CA of a running control plane.

use clap::{Args, Subcommand};
use evenkeel_control_plane_server::server::ca_rotation::{CaRequest, CaRotation, CaStatus};

use super::remote::{AdminClientError, Connection};

#[derive(Debug, Subcommand)]
pub enum CaCommand {
    /// Show the CA, and during a rotation the clusters that still use the old one
    Status(Connection),
    /// Generate a new CA. The old one stays trusted until it is retired
    Rotate(Connection),
    /// Stop trusting the old CA. Certificates that it signed stop working
    Retire(RetireFlags),
}

#[derive(Debug, Args)]
pub struct RetireFlags {
    #[command(flatten)]
    pub data: Connection,

    /// Retire the old CA although clusters still use it. They must join again with a new token
    #[arg(long, env = "EVENKEEL_CA_RETIRE_FORCE")]
    pub force: bool,
}

/// Runs a `ca` subcommand, and returns the text for standard output.
pub(crate) async fn run(command: &CaCommand) -> Result<String, AdminClientError> {
    let (data, request) = match command {
        CaCommand::Status(data) => (data, CaRequest::Status),
        CaCommand::Rotate(data) => (data, CaRequest::Rotate),
        CaCommand::Retire(flags) => (&flags.data, CaRequest::Retire { force: flags.force }),
    };
    let status: CaStatus = data.open().await?.run::<CaRotation, _>(&request).await?;
    let progress = match status.pending.as_slice() {
        _ if !status.is_rotating => "no other CA is trusted".to_owned(),
        [] => "the old CA is still trusted, and no cluster uses it: renew the certificates of users, then retire it".to_owned(),
        pending => format!("the old CA is still trusted, and {} cluster(s) use it:\n  {}", pending.len(), pending.join("\n  ")),
    };
    let backup = match request {
        CaRequest::Rotate => "\npki/ has changed: back it up again",
        CaRequest::Status | CaRequest::Retire { .. } => "",
    };
    Ok(format!(
        "the CA {} signs, and expires at {}\n{progress}{backup}",
        status.pin, status.not_after
    ))
}
