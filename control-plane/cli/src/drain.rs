//! The `drain` command. It taints the cluster, and watches the control plane move the workloads.

use std::{collections::BTreeMap, error::Error, io::IsTerminal, time::Duration};

use clap::Args;
use evenkeel_control_plane_clusters::drain::progress::{self, Drain, Progress, Stage};
use evenkeel_control_plane_server::config::value::Span;
use evenkeel_shared::{
    binding::ResourceBinding,
    moves::{DRAIN_FORCE, DRAIN_LEAVE_DATA},
    names,
    pause::PAUSED_ANNOTATION,
    well_known,
};
use serde::Deserialize as _;
use serde_json::Value;
use tokio::time::Instant;

use super::{
    cordon::{CONFIRMED_DRAIN, CORDON, ClusterFlags, DRAIN, FORCED_DRAIN, change_taints},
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
    /// Also move what holds data in the cluster, without asking. The data stays behind, and the replacements start without it
    #[arg(long, env = "EVENKEEL_DRAIN_LEAVE_DATA")]
    pub leave_data: bool,
    /// Delete the workloads in the cluster at once, even those that hold data, whose replacement is not available or that no other cluster can take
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

/// Lists the objects that hold data in the cluster, and asks once whether they may leave it. Without a terminal, they may not.
async fn may_leave_data(client: &AdminClient, cluster: &str) -> Result<bool, Box<dyn Error>> {
    let object = client.get(&format!("{CLUSTERS}/{cluster}")).await?;
    let value = drain_taint(&object)["value"].as_str();
    if matches!(value, Some(DRAIN_FORCE | DRAIN_LEAVE_DATA)) {
        return Ok(false);
    }
    let mut held = data_holders(client, (cluster, value)).await?;
    if held.is_empty() {
        return Ok(false);
    }
    loop {
        print(&format!(
            "These objects hold data in {cluster}. No move takes it along, and an operator may destroy it:"
        ));
        for object in &held {
            print(&format!("  {object}"));
        }
        if !std::io::stdin().is_terminal() {
            return Ok(false);
        }
        super::approve::confirm(
            "Move them, and start their replacements without their data?",
            "",
        )?;
        // The answer is about the objects that were shown, and a user may have taken long over it.
        let now = data_holders(client, (cluster, value)).await?;
        if now.iter().all(|object| held.contains(object)) {
            return Ok(true);
        }
        print("The list has changed in the meantime.");
        held = now;
    }
}

/// Names the objects that a drain would part from their data.
async fn data_holders(
    client: &AdminClient,
    drain @ (cluster, _): Drain<'_>,
) -> Result<Vec<String>, AdminClientError> {
    let all = bindings(client, cluster).await?;
    let progress = progress::of_cluster(drain, all.clone());
    let mut holders = Vec::new();
    for binding in &all {
        let object = progress::description(binding);
        let stays = matches!(progress.get(&object), Some(Progress::Stays(_)));
        if !stays && progress::is_held_by_data(binding, cluster) {
            holders.push(object);
        }
    }
    Ok(holders)
}

/// Prints each change, and returns the last line.
pub(crate) async fn run(flags: &DrainFlags) -> Result<String, Box<dyn Error>> {
    let (client, cluster) = (flags.target.data.open().await?, &flags.target.cluster);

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
    let drain = if flags.force {
        FORCED_DRAIN
    } else if flags.leave_data || may_leave_data(&client, cluster).await? {
        CONFIRMED_DRAIN
    } else {
        DRAIN
    };
    change_taints(&client, cluster, &[CORDON, drain], &[]).await?;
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
        let is_unconfirmed =
            |progress: &&Progress| matches!(progress, Progress::Leaving(Stage::Unconfirmed, _));
        let unconfirmed = known.values().filter(is_unconfirmed).count();
        let is_rest_done = known.values().all(|progress| {
            is_unconfirmed(&progress) || !matches!(progress, Progress::Leaving(..))
        });
        // The bindings show a confirmation only a moment after the taint.
        let is_confirmed = matches!(drain.1, Some(DRAIN_FORCE | DRAIN_LEAVE_DATA));
        if unconfirmed > 0 && is_rest_done && !is_confirmed {
            return Err(format!("{unconfirmed} object(s) stay in {cluster}, because they hold data. `drain {cluster} --leave-data` moves them without it, and `uncordon {cluster}` ends the drain").into());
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
