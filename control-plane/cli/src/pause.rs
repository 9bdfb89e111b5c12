//! The emergency stop: the `pause` and `resume` commands.

use std::error::Error;

use clap::Args;
use evenkeel_explain::pending::Change;
use evenkeel_shared::pause::{EmergencyStop, PAUSED_ANNOTATION};
use futures::StreamExt as _;
use http::Method;
use serde_json::{Value, json};

use crate::{
    remote::{AdminClient, CLUSTERS, Connection, REQUEST_TIMEOUT, cluster_name, text},
    reports,
};

const CONCURRENT_REQUESTS: usize = 16;

#[derive(Debug, Args)]
pub struct PauseFlags {
    /// The clusters [default: the whole fleet, and the clusters that join meanwhile]
    #[arg(value_name = "CLUSTER", value_parser = cluster_name)]
    pub clusters: Vec<String>,
    /// The reason, which `status` shows
    #[arg(long, env = "EVENKEEL_PAUSE_REASON", value_name = "TEXT")]
    pub reason: Option<String>,
    #[command(flatten)]
    pub data: Connection,
}

#[derive(Debug, Args)]
pub struct ResumeFlags {
    /// The clusters [default: all that are paused]
    #[arg(value_name = "CLUSTER", value_parser = cluster_name)]
    pub clusters: Vec<String>,
    /// List what would change in each member, deletions and shrinks first, and resume nothing
    #[arg(long, env = "EVENKEEL_RESUME_DRY_RUN")]
    pub dry_run: bool,
    #[command(flatten)]
    pub data: Connection,
}

/// Sends one merge patch to many objects. A failure does not stop the others.
pub(super) async fn patch_all(
    client: &AdminClient,
    paths: &[String],
    patch: &Value,
) -> Result<(), Box<dyn Error>> {
    let requests = futures::stream::iter(paths)
        .map(|path| client.call(Method::PATCH, path, Some(patch), REQUEST_TIMEOUT));
    let results: Vec<_> = requests.buffered(CONCURRENT_REQUESTS).collect().await;
    let failures: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    match failures.first() {
        Some(first) => Err(format!(
            "{} of {} objects were not changed, and the others were: {first}",
            failures.len(),
            paths.len()
        )
        .into()),
        None => Ok(()),
    }
}

async fn annotate(
    client: &AdminClient,
    clusters: &[String],
    value: Option<String>,
) -> Result<(), Box<dyn Error>> {
    let paths: Vec<_> = clusters
        .iter()
        .map(|name| format!("{CLUSTERS}/{name}"))
        .collect();
    patch_all(
        client,
        &paths,
        &json!({"metadata": {"annotations": {PAUSED_ANNOTATION: value}}}),
    )
    .await
}

pub(crate) async fn pause(flags: &PauseFlags) -> Result<String, Box<dyn Error>> {
    let (client, mut clusters) = (flags.data.open().await?, flags.clusters.clone());
    let stop = EmergencyStop {
        reason: flags.reason.clone().unwrap_or_default(),
        fleet: clusters.is_empty(),
        ..EmergencyStop::default()
    };
    if stop.fleet {
        clusters = client
            .list(CLUSTERS, |one| Some(text(one, "/metadata/name").to_owned()))
            .await?;
    }
    if clusters.is_empty() {
        return Err("the fleet has no cluster to pause".into());
    }
    annotate(&client, &clusters, Some(json!(stop).to_string())).await?;
    Ok(format!(
        "{} cluster(s) paused. `resume --dry-run` lists the changes that wait.",
        clusters.len()
    ))
}

pub(crate) async fn resume(flags: &ResumeFlags) -> Result<String, Box<dyn Error>> {
    let client = flags.data.open().await?;
    let paused = |one: &Value| {
        one["metadata"]["annotations"][PAUSED_ANNOTATION]
            .is_string()
            .then(|| text(one, "/metadata/name").to_owned())
    };
    let mut clusters = client.list(CLUSTERS, paused).await?;
    if let Some(name) = flags.clusters.iter().find(|name| !clusters.contains(name)) {
        return Err(format!("no paused cluster is named {name}").into());
    }
    clusters.retain(|name| flags.clusters.is_empty() || flags.clusters.contains(name));
    if clusters.is_empty() {
        return Ok("No cluster is paused.".to_owned());
    }
    if flags.dry_run {
        let (_, mut changes): (_, Vec<Change>) = reports::fetch(&client, "pending", &[]).await?;
        changes.retain(|change| clusters.contains(&change.cluster));
        return Ok(reports::text::changes(&changes));
    }
    annotate(&client, &clusters, None).await?;
    Ok(format!("{} cluster(s) resumed.", clusters.len()))
}
