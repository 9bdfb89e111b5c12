//! The `ui` command.

use std::{error::Error, time::Duration};

use clap::Args;
use evenkeel_control_plane_identity::registration::cluster_info::ClusterInfo;
use evenkeel_control_plane_server::{
    config::value::Span,
    ui::links::{self, LinkOrder},
};
use http::{Method, StatusCode};
use serde_json::json;

use super::{
    remote::{AdminClientError, Connection, REQUEST_TIMEOUT, https_url, text},
    token::{CLUSTER_INFO, public_url},
};

const DEFAULT_TTL: Duration = Duration::from_mins(10);

#[derive(Debug, Args)]
pub struct UiFlags {
    #[command(flatten)]
    pub data: Connection,
    /// Sign in as this user, who has only the rights that RBAC grants [default: the administrator, or the user of --kubeconfig]
    #[arg(long, env = "EVENKEEL_UI_USER", value_name = "NAME")]
    pub user: Option<String>,
    /// A group of --user. May be repeated
    #[arg(long, env = "EVENKEEL_UI_GROUP", value_name = "NAME", value_delimiter = ',', value_parser = evenkeel_program::list::entry, requires = "user")]
    pub group: Vec<String>,
    /// How long the link is valid, up to 1h. It works once [default: 10m]
    #[arg(long, env = "EVENKEEL_UI_TTL", value_name = "DURATION")]
    pub ttl: Option<Span>,
    /// The control plane's URL as the browser reaches it [default: the server's first --advertise name, or its local address]
    #[arg(long, env = "EVENKEEL_UI_SERVER", value_name = "URL", value_parser = https_url)]
    pub server: Option<String>,
}

pub(crate) async fn run(flags: &UiFlags) -> Result<String, Box<dyn Error>> {
    let client = flags.data.open().await?;
    let info = ClusterInfo::read(&client.get(CLUSTER_INFO).await?)?;
    let order = json!(LinkOrder {
        user: flags.user.clone(),
        groups: flags.group.clone(),
        seconds: flags.ttl.map_or(DEFAULT_TTL, |ttl| ttl.0).as_secs(),
    });
    let link = match client
        .call(Method::POST, links::PATH, Some(&order), REQUEST_TIMEOUT)
        .await
    {
        // Without the route, RBAC answers everyone but an administrator.
        Err(error @ AdminClientError::Rejected { code, .. })
            if code == StatusCode::NOT_FOUND || error.to_string().contains(links::PATH) =>
        {
            return Err(
                "the control plane serves no web UI: it runs with --ui=false, or is too old".into(),
            );
        }
        link => link?,
    };
    let server = flags
        .server
        .as_deref()
        .unwrap_or_else(|| public_url(&info, &client));
    // A browser does not send the fragment, so the code appears in no log.
    Ok(format!(
        "{}/ui/#code={}",
        server.trim_end_matches('/'),
        text(&link, "/code")
    ))
}
