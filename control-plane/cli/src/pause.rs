//! The emergency stop: the `pause` and `resume` commands.

use std::{error::Error, fmt::Display};

use clap::Args;
use evenkeel_control_plane_reports::stops::{ResumePlan, StopWrite};
use evenkeel_shared::pause::{EmergencyStop, PAUSED_ANNOTATION};
use futures::StreamExt as _;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::{
    cordon::MAX_CONFLICTS,
    remote::{
        AdminClient, AdminClientError, CLUSTERS, Connection, REQUEST_TIMEOUT, cluster_name, text,
    },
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
    /// The clusters. A stop of the fleet is lifted first, then your own, and then a colleague's [default: all, without the stops that
    /// colleagues have ordered for single clusters]
    #[arg(value_name = "CLUSTER", value_parser = cluster_name)]
    pub clusters: Vec<String>,
    /// List the stops and what would change in each member and cloud, deletions and shrinks first, and resume nothing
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
    report_failures(requests.buffered(CONCURRENT_REQUESTS).collect().await)
}

fn report_failures<T, E: Display>(results: Vec<Result<T, E>>) -> Result<(), Box<dyn Error>> {
    let total = results.len();
    let failures: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    match failures.first() {
        Some(first) => Err(format!(
            "{} of {total} objects were not changed, and the others were: {first}",
            failures.len()
        )
        .into()),
        None => Ok(()),
    }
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
    let paths: Vec<_> = clusters
        .iter()
        .map(|name| format!("{CLUSTERS}/{name}"))
        .collect();
    // The server adds the stop to those that a cluster has.
    let patch = json!({"metadata": {"annotations": {PAUSED_ANNOTATION: json!(stop).to_string()}}});
    patch_all(&client, &paths, &patch).await?;
    Ok(format!(
        "{} cluster(s) paused. `resume --dry-run` lists the changes that wait.",
        clusters.len()
    ))
}

/// Carries out one write of a plan, unless somebody has changed the cluster's stops since.
async fn lift(client: &AdminClient, write: &StopWrite) -> Result<(), Box<dyn Error>> {
    let path = format!("{CLUSTERS}/{}", write.cluster);
    for _ in 0..MAX_CONFLICTS {
        let cluster = client.get(&path).await?;
        let metadata = &cluster["metadata"];
        if metadata["annotations"][PAUSED_ANNOTATION] != write.before {
            return Err(format!(
                "the stops of {} have just changed; run the command again",
                write.cluster
            )
            .into());
        }
        let patch = json!({"metadata": {"resourceVersion": metadata["resourceVersion"], "annotations": {PAUSED_ANNOTATION: write.after}}});
        match client
            .call(Method::PATCH, &path, Some(&patch), REQUEST_TIMEOUT)
            .await
        {
            Ok(_) => return Ok(()),
            Err(AdminClientError::Rejected {
                code: StatusCode::CONFLICT,
                ..
            }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(format!(
        "the Cluster {} keeps changing; run the command again",
        write.cluster
    )
    .into())
}

pub(crate) async fn resume(flags: &ResumeFlags) -> Result<String, Box<dyn Error>> {
    let client = flags.data.open().await?;
    let clusters = flags.clusters.join(",");
    let parameters = [
        ("clusters", clusters.as_str()),
        ("writesOnly", if flags.dry_run { "false" } else { "true" }),
    ];
    let (_, plan): (_, ResumePlan) = reports::fetch(&client, "resume", &parameters).await?;
    if plan.writes.is_empty() {
        if plan.remaining.is_empty() {
            return Ok("No cluster is paused.".to_owned());
        }
        let stops = reports::text::stops(&plan).join("\n");
        return Err(format!(
            "only others have paused clusters; to lift their stops, name the clusters\n{stops}"
        )
        .into());
    }
    if flags.dry_run {
        return Ok(reports::text::resume(&plan));
    }
    let writes = futures::stream::iter(&plan.writes).map(|write| lift(&client, write));
    report_failures(writes.buffered(CONCURRENT_REQUESTS).collect().await)?;
    let mut lines = reports::text::stops(&plan);
    let resumed = plan
        .writes
        .iter()
        .filter(|write| write.after.is_none())
        .count();
    lines.push(format!("{resumed} cluster(s) resumed."));
    Ok(lines.join("\n"))
}
