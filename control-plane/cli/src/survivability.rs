//! The `survivability` command: simulates the loss of each region, zone, provider and cluster in turn.

use std::{collections::BTreeSet, error::Error, time::Duration};

use clap::{Args, ValueEnum};
use evenkeel_placement::decision::cells::{REGION, ZONE};
use evenkeel_shared::simulation::{
    Domain, Losses, PlacementSimulation, PlacementSimulationSpec, PlacementSimulationStatus,
    Survival,
};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::remote::{AdminClient, AdminClientError, CLUSTERS, Connection, text};

pub(super) const SIMULATIONS: &str = "/apis/placement.evenkeel.io/v1alpha1/placementsimulations";
const TOPOLOGIES: &str = "/apis/topology.evenkeel.io/v1alpha1/clustertopologies";
pub(super) const TIMEOUT: Duration = Duration::from_mins(1);
/// How often a simulation is tried again, a second later, while the control plane is busy with others.
const MAX_RETRIES: usize = 30;
const TOO_LARGE: &str = "the simulation is too large";
/// The most causes that are printed for one loss.
const MAX_CAUSES: usize = 3;

#[derive(Debug, Args)]
pub struct SurvivabilityFlags {
    /// What to lose, separated by commas
    #[arg(
        long,
        env = "EVENKEEL_SURVIVABILITY_LOSE",
        value_name = "LEVELS",
        value_delimiter = ',',
        default_value = "region,zone,provider,cluster"
    )]
    pub lose: Vec<Level>,
    #[command(flatten)]
    pub data: Connection,
}

/// A kind of failure domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Level {
    Region,
    Zone,
    Provider,
    Cluster,
}

impl Level {
    fn key(self) -> &'static str {
        match self {
            Self::Region => "region",
            Self::Zone => "zone",
            Self::Provider => "provider",
            Self::Cluster => "cluster",
        }
    }
}

/// Returns the failure domains of the fleet, from its Clusters and their nodes.
async fn domains(client: &AdminClient) -> Result<BTreeSet<(Level, String)>, AdminClientError> {
    let items = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let of_clusters = client.list(CLUSTERS, |cluster| {
        let fields = [
            (Level::Region, "/spec/region"),
            (Level::Zone, "/spec/zone"),
            (Level::Provider, "/spec/provider"),
            (Level::Cluster, "/metadata/name"),
        ];
        let zones = items(&cluster["spec"]["zones"])
            .into_iter()
            .map(|zone| (Level::Zone, text(&zone, "").to_owned()));
        Some(
            fields
                .map(|(level, pointer)| (level, text(cluster, pointer).to_owned()))
                .into_iter()
                .chain(zones)
                .collect::<Vec<_>>(),
        )
    });
    let of_clusters = of_clusters.await?;
    let clusters: BTreeSet<_> = of_clusters
        .iter()
        .flatten()
        .filter(|(level, _)| *level == Level::Cluster)
        .map(|(_, name)| name.as_str())
        .collect();
    let of_nodes = client.list(TOPOLOGIES, |topology| {
        let labels = |cell: Value| {
            [(Level::Region, REGION), (Level::Zone, ZONE)]
                .map(|(level, key)| (level, text(&cell["labels"][key], "").to_owned()))
        };
        clusters
            .contains(text(topology, "/metadata/name"))
            .then(|| {
                items(&topology["spec"]["cells"])
                    .into_iter()
                    .flat_map(labels)
                    .collect::<Vec<_>>()
            })
    });
    let of_nodes = of_nodes.await?;
    Ok(of_clusters
        .into_iter()
        .chain(of_nodes)
        .flatten()
        .filter(|(_, name)| !name.is_empty())
        .collect())
}

async fn simulate(
    client: &AdminClient,
    level: Level,
    name: &str,
) -> Result<PlacementSimulationStatus, Box<dyn Error>> {
    let without = match level {
        Level::Cluster => Losses {
            clusters: vec![name.to_owned()],
            domains: Vec::new(),
        },
        _ => Losses {
            clusters: Vec::new(),
            domains: vec![Domain {
                key: level.key().to_owned(),
                value: name.to_owned(),
            }],
        },
    };
    let request = json!(PlacementSimulation::new(
        "survivability",
        PlacementSimulationSpec {
            apply: Vec::new(),
            without,
            omit_unharmed: true,
        }
    ));
    let mut retries = 0;
    loop {
        match client
            .call(Method::POST, SIMULATIONS, Some(&request), TIMEOUT)
            .await
        {
            Err(AdminClientError::Rejected {
                code: StatusCode::TOO_MANY_REQUESTS,
                ..
            }) if retries < MAX_RETRIES => retries += 1,
            // One loss that is beyond the limits must not hide the verdicts on the others.
            Err(AdminClientError::Rejected { message, .. }) if message.contains(TOO_LARGE) => {
                return Ok(PlacementSimulationStatus {
                    survives: Some(Survival::Unknown),
                    causes: vec![message],
                    ..PlacementSimulationStatus::default()
                });
            }
            Err(error) => {
                return Err(format!(
                    "failed to simulate the loss of {} {name}: {error}",
                    level.key()
                )
                .into());
            }
            Ok(mut answer) => return Ok(serde_json::from_value(answer["status"].take())?),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Prints a line for each loss. Returns the summary, which is an error if the fleet does not survive one.
pub(crate) async fn run(flags: &SurvivabilityFlags) -> Result<String, Box<dyn Error>> {
    let client = flags.data.open().await?;
    let mut domains = domains(&client).await?;
    domains.retain(|(level, _)| flags.lose.contains(level));
    if domains.is_empty() {
        return Err("there is nothing to lose: no cluster has any of the levels in --lose".into());
    }
    // Names and messages may come from an agent, which must not control the terminal.
    let print = |line: String| crate::terminal::print(line.trim_end());
    let width = domains
        .iter()
        .map(|(_, name)| name.len())
        .max()
        .unwrap_or(0)
        .max("NAME".len());
    print(format!(
        "{:<8}  {:<width$}  {:<8}  {:<5}  SHORT BY",
        "LOSS", "NAME", "SURVIVES", "MOVED"
    ));
    let mut failed = 0;
    let mut too_large = 0;
    let mut is_partial = false;
    for (level, name) in &domains {
        let status = simulate(&client, *level, name).await?;
        let causes = &status.causes;
        let verdict = match status.survives {
            Some(Survival::Yes) => "yes",
            Some(Survival::No) => "NO",
            Some(_) => "unknown",
            None => return Err("the control plane is too old for this command".into()),
        };
        let moved = status
            .workloads
            .iter()
            .filter(|workload| workload.before != workload.after)
            .count();
        print(format!(
            "{:<8}  {name:<width$}  {verdict:<8}  {moved:<5}  {}",
            level.key(),
            status.short_by
        ));
        causes
            .iter()
            .take(MAX_CAUSES)
            .for_each(|cause| print(format!("    {cause}")));
        if causes.len() > MAX_CAUSES {
            print(format!(
                "    A PlacementSimulation lists the other {}.",
                causes.len() - MAX_CAUSES
            ));
        }
        if status.survives == Some(Survival::No) {
            failed += 1;
        } else if !causes.is_empty() {
            too_large += 1;
        }
        is_partial |= status.partial;
    }
    match (failed, is_partial) {
        (0, _) if too_large > 0 => Err(format!("the result is incomplete, because {too_large} of {} losses are too large to simulate", domains.len()).into()),
        (0, false) => Ok(format!("the fleet survives each of {} losses", domains.len())),
        (0, true) => Err("the result is incomplete, because this user may not read all workloads, bindings and clusters".into()),
        _ => Err(format!("the fleet does not survive {failed} of {} losses", domains.len()).into()),
    }
}
