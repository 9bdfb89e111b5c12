//! The `drain` command. It taints the cluster, and watches the control plane move the workloads.

use std::{collections::BTreeMap, error::Error, time::Duration};

use clap::Args;
use evenkeel_control_plane_clusters::drain::progress::{self, Drain, Progress};
use evenkeel_control_plane_server::config::value::Span;
use evenkeel_shared::{binding::ResourceBinding, names, pause::PAUSED_ANNOTATION, well_known};
use serde::Deserialize as _;
use serde_json::Value;
use tokio::time::Instant;

use super::{
    cordon::{CORDON, ClusterFlags, DRAIN, FORCED_DRAIN, change_taints},
    remote::{AdminClient, AdminClientError, CLUSTERS, condition},
    reports::{fetch, text},
    terminal::print,
};

const WORK_API: &str = "/apis/work.karmada.io/v1alpha2";
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub struct DrainFlags {
    #[command(flatten)]
    pub target: ClusterFlags,
    /// How long to wait for the workloads to leave. The drain goes on after that, until `uncordon`
    #[arg(
        long,
        env = "EVENKEEL_DRAIN_TIMEOUT",
        value_name = "DURATION",
        default_value = "15m"
    )]
    pub timeout: Span,
    /// Show what would move, be deleted, be preempted or block the drain, and which claims would stay, and change nothing
    #[arg(long, env = "EVENKEEL_DRAIN_DRY_RUN")]
    pub dry_run: bool,
    /// Delete the workloads in the cluster at once, even those whose replacement is not available or that no other cluster can take
    #[arg(long, env = "EVENKEEL_DRAIN_FORCE")]
    pub force: bool,
}

/// Returns the drain taint of a Cluster, or null.
fn drain_taint(cluster: &Value) -> &Value {
    let mut taints = cluster["spec"]["taints"].as_array().into_iter().flatten();
    (taints.find(|taint| taint["key"] == DRAIN.0)).unwrap_or(&Value::Null)
}

fn binding_path(work: &Value) -> Option<String> {
    Some(match progress::binding_of(&work["metadata"])? {
        (Some(namespace), name) => {
            format!("{WORK_API}/namespaces/{namespace}/resourcebindings/{name}")
        }
        (None, name) => format!("{WORK_API}/clusterresourcebindings/{name}"),
    })
}

/// Returns the bindings of the objects that are still in the cluster.
async fn bindings(
    client: &AdminClient,
    cluster: &str,
) -> Result<Vec<ResourceBinding>, AdminClientError> {
    let works = format!(
        "/apis/work.karmada.io/v1alpha1/namespaces/{}/works",
        names::execution_namespace(cluster)
    );
    let mut bindings = Vec::new();
    for path in client.list(&works, binding_path).await? {
        bindings.extend(
            client
                .find(&path)
                .await?
                .and_then(|binding| serde_json::from_value(binding).ok()),
        );
    }
    Ok(bindings)
}

/// Returns the progress of the objects in the cluster. Once none has to leave, it also looks for workloads that have yet to arrive.
async fn progress_of(
    client: &AdminClient,
    drain @ (cluster, _): Drain<'_>,
) -> Result<BTreeMap<String, Progress>, AdminClientError> {
    let mut found = progress::of_cluster(drain, bindings(client, cluster).await?);
    if found.values().all(|one| matches!(one, Progress::Stays(_))) {
        let is_due = |binding: &Value| {
            (ResourceBinding::deserialize(binding).ok())
                .filter(|one| progress::is_due_in(one, cluster))
        };
        for plural in ["resourcebindings", "clusterresourcebindings"] {
            let due = client.list(&format!("{WORK_API}/{plural}"), is_due).await?;
            found.extend(progress::of_cluster(drain, due));
        }
    }
    Ok(found)
}

/// Prints each change, and returns the last line.
pub(crate) async fn run(flags: &DrainFlags) -> Result<String, Box<dyn Error>> {
    let (client, cluster) = (flags.target.data.open().await?, &flags.target.cluster);
    let taints = [CORDON, if flags.force { FORCED_DRAIN } else { DRAIN }];
    if flags.dry_run {
        let parameters = [
            ("cluster", &**cluster),
            ("force", if flags.force { "true" } else { "false" }),
        ];
        let (_, plan) = fetch(&client, "drain", &parameters).await?;
        for line in text::drain(&plan) {
            print(&line);
        }
        return Ok(format!("cluster/{cluster} is unchanged (dry run)"));
    }
    change_taints(&client, cluster, &taints, &[]).await?;
    print(&format!("cluster/{cluster} cordoned"));
    let (deadline, mut known) = (Instant::now() + flags.timeout.0, BTreeMap::new());
    loop {
        let started = Instant::now();
        let object = client.get(&format!("{CLUSTERS}/{cluster}")).await?;
        let drain = (cluster.as_str(), drain_taint(&object)["value"].as_str());
        let current = progress_of(&client, drain).await?;
        let left = current
            .values()
            .filter(|progress| !matches!(progress, Progress::Stays(_)))
            .count();
        for name in known.keys().filter(|name| !current.contains_key(*name)) {
            print(&format!("{name}: evicted ({left} left)"));
        }
        for (name, progress) in current
            .iter()
            .filter(|(name, progress)| known.get(*name) != Some(*progress))
        {
            match progress {
                Progress::Stays(why) => print(&format!("{name}: stays, because {why}")),
                Progress::Follows => print(&format!(
                    "{name}: waiting for the workloads that may need it"
                )),
                Progress::Leaving(_, state) => print(&format!("{name}: {state}")),
            }
        }
        known = current;
        if left == 0 {
            return Ok(format!("cluster/{cluster} drained"));
        }
        if drain_taint(&object).is_null() {
            return Err(
                format!("the cluster {cluster} was uncordoned before it was drained").into(),
            );
        }
        if Instant::now() >= deadline {
            let cause = if !object["metadata"]["annotations"][PAUSED_ANNOTATION].is_null() {
                ", whose changes are paused"
            } else if condition(&object, well_known::READY)["status"] == "True" {
                ""
            } else {
                ", which is not Ready and cannot delete them"
            };
            let force = if flags.force {
                ""
            } else {
                ", and --force deletes them"
            };
            return Err(format!("{left} workload(s) are still in {cluster} after {}{cause}. The drain goes on; `uncordon {cluster}` ends it{force}", flags.timeout).into());
        }
        // A cluster with many workloads is polled less often.
        tokio::time::sleep_until(
            deadline.min(Instant::now() + POLL_INTERVAL.max(started.elapsed() * 2)),
        )
        .await;
    }
}
