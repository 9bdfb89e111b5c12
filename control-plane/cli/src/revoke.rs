//! The `revoke` command.

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser};
use evenkeel_control_plane_identity::pki::{PkiError, certificate_pem, files, kubeconfig};
use evenkeel_control_plane_server::server::revoke::{RevokeRequest, Revoker};
use serde_json::Value;

use super::remote::{AdminClientError, Connection};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("credential").required(true)))]
pub struct RevokeFlags {
    #[command(flatten)]
    pub data: Connection,

    /// Revoke all certificates and tokens of a cluster. The Cluster stays, and its agent needs a new token
    #[arg(
        long,
        env = "EVENKEEL_REVOKE_CLUSTER",
        value_name = "NAME",
        group = "credential"
    )]
    pub cluster: Option<String>,

    /// Revoke all certificates, OpenID Connect logins and web UI sessions that a user has so far. For evenkeel-admin, a new admin.kubeconfig is written
    #[arg(long, env = "EVENKEEL_REVOKE_USER", value_name = "NAME", group = "credential", value_parser = NonEmptyStringValueParser::new())]
    pub user: Option<String>,

    /// Revoke one client certificate, given as a PEM file or as a kubeconfig that embeds it
    #[arg(
        long,
        env = "EVENKEEL_REVOKE_CERTIFICATE",
        value_name = "FILE",
        group = "credential"
    )]
    pub certificate: Option<PathBuf>,
}

/// An error of `revoke`.
#[derive(Debug, thiserror::Error)]
pub enum RevokeError {
    #[error(transparent)]
    Remote(#[from] AdminClientError),
    #[error("--certificate: {0}")]
    Certificate(#[from] PkiError),
}

fn read_certificate(path: &Path) -> Result<String, PkiError> {
    let text = files::read(path)?;
    let der = match kubeconfig::client_certificate(&text) {
        Some(der) => der,
        None => files::certificates(path, &text)?.remove(0),
    };
    Ok(certificate_pem(&der))
}

/// Revokes a credential, and returns the text for standard output.
pub(crate) async fn run(flags: &RevokeFlags) -> Result<String, RevokeError> {
    let request = match (&flags.certificate, &flags.cluster) {
        (Some(path), _) => RevokeRequest::Certificate(read_certificate(path)?),
        (None, Some(cluster)) => RevokeRequest::Cluster(cluster.clone()),
        (None, None) => RevokeRequest::User(flags.user.clone().unwrap_or_default()),
    };
    let response: Value = flags.data.open().await?.run::<Revoker, _>(&request).await?;
    Ok(format!(
        "revoked {}",
        response["revoked"].as_str().unwrap_or_default()
    ))
}
