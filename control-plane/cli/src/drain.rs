//! The `drain` command. It taints the cluster, and watches the control plane move the workloads.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    time::Duration,
};

use clap::Args;
use evenkeel_control_plane_clusters::drain::progress::{self, Drain, Progress};
use evenkeel_control_plane_server::config::value::Span;
use evenkeel_propagation::{
    binding::full_name, failover::taint_eviction::purge_mode, plan::preemption::PREEMPTED,
};
use evenkeel_shared::{
    binding::{ResourceBinding, TargetCluster},
    moves::{REPLACEMENT_BLOCKED, TAINT_OUT_OF_SERVICE},
    names,
    pause::PAUSED_ANNOTATION,
    policy::PurgeMode,
    simulation::{PlacementSimulationStatus, SimulatedWorkload},
    well_known,
};
use http::Method;
use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    cordon::{CORDON, ClusterFlags, DRAIN, FORCED_DRAIN, Taint, change_taints, changed_taints},
    remote::{AdminClient, AdminClientError, CLUSTERS, condition},
    survivability::{SIMULATIONS, TIMEOUT},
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
    /// List what would move, what would be deleted without a replacement and what would block the drain, and change nothing
    #[arg(long, env = "EVENKEEL_DRAIN_DRY_RUN")]
    pub dry_run: bool,
    /// Delete the workloads in the cluster at once, even those whose replacement does not serve or that no other cluster can take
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

/// Says what a drain would do to one object that is in the cluster. With `is_direct`, the object does not wait for its replacement.
fn describe(effect: &SimulatedWorkload, cluster: &str, is_forced: bool, is_direct: bool) -> String {
    let SimulatedWorkload {
        before,
        after,
        message,
        ..
    } = effect;
    let is_blocked = effect.reason == REPLACEMENT_BLOCKED;
    let stays = after.iter().any(|target| target.name == cluster);
    // Its own placement has left the cluster, and only its dependents name that.
    if stays && effect.reason.is_empty() && message.is_empty() {
        return "would leave after the objects that need it".to_owned();
    }
    let resists_force =
        message.contains("purgeMode Never") || message.contains(TAINT_OUT_OF_SERVICE);
    if stays || (is_blocked && (!is_forced || resists_force)) {
        return format!("would block the drain: {message}");
    }
    if is_blocked {
        return format!("would be deleted without a replacement: {message}");
    }
    let gains = |target: &&TargetCluster| {
        before
            .iter()
            .all(|had| had.name != target.name || had.replicas < target.replicas)
    };
    let gaining: Vec<_> = after
        .iter()
        .filter(gains)
        .map(|target| target.name.as_str())
        .collect();
    match (gaining.join(", "), effect.unplaced_replicas) {
        (none, _) if none.is_empty() => format!(
            "would be deleted without a replacement, and stay in {} other cluster(s)",
            after.len()
        ),
        (gaining, 0) if message.is_empty() => format!("would move to {gaining}"),
        (gaining, 0) => format!("would move to {gaining}. {message}"),
        _ if effect.reason == "InsufficientCapacity" && !is_forced && !is_direct => {
            format!("would block the drain: {message}")
        }
        (gaining, unplaced) => {
            format!("would move to {gaining}, and lose {unplaced} replica(s): {message}")
        }
    }
}

/// Simulates the drain, and prints what would become of each object.
async fn dry_run(
    client: &AdminClient,
    cluster: &str,
    taints: &[Taint],
    is_forced: bool,
) -> Result<String, Box<dyn Error>> {
    let mut object = client.get(&format!("{CLUSTERS}/{cluster}")).await?;
    object["spec"]["taints"] = changed_taints(&object, taints, &[]).into();
    object["metadata"]["resourceVersion"].take();
    let request = json!({"apiVersion": "placement.evenkeel.io/v1alpha1", "kind": "PlacementSimulation", "spec": {"apply": [object]}});
    let mut response = client
        .call(Method::POST, SIMULATIONS, Some(&request), TIMEOUT)
        .await?;
    let simulated: PlacementSimulationStatus = serde_json::from_value(response["status"].take())?;
    let unchanged = |(name, progress)| match progress {
        Progress::Stays(why) => (name, format!("would stay, because {why}")),
        Progress::Follows => (
            name,
            "would leave after the workloads that may need it".to_owned(),
        ),
        Progress::Leaving(state)
            if state.starts_with("waiting for") && state != "waiting for eviction" =>
        {
            (name, format!("is leaving already: {state}"))
        }
        Progress::Leaving(state) => (
            name,
            format!(
                "would block the drain: {}",
                state.replace("waiting for eviction", "it cannot be scheduled again")
            ),
        ),
    };
    let bindings = bindings(client, cluster).await?;
    let drain = (cluster, drain_taint(&object)["value"].as_str());
    let needed = progress::needed(drain, &bindings);
    let direct: BTreeSet<_> = (bindings.iter())
        .filter(|one| purge_mode(&one.spec) == PurgeMode::Directly)
        .map(progress::description)
        .collect();
    let mut lines: BTreeMap<_, _> = progress::of_cluster(drain, bindings)
        .into_iter()
        .map(unchanged)
        .collect();
    let is_drained =
        |effect: &SimulatedWorkload| effect.before.iter().any(|target| target.name == cluster);
    for effect in
        (simulated.workloads.iter()).filter(|one| is_drained(one) || one.reason == PREEMPTED)
    {
        let resource = &effect.resource;
        let name = format!(
            "{} {}",
            resource.kind,
            full_name((&resource.namespace, &resource.name))
        );
        let line = if !is_drained(effect) {
            format!("would be preempted: {}", effect.message)
        } else if needed.contains(&name) && effect.reason.is_empty() {
            format!("would stay, because {}", progress::NEEDED)
        } else {
            describe(effect, cluster, is_forced, direct.contains(&name))
        };
        lines.insert(name, line);
    }
    for (name, line) in lines {
        print(&format!("{name}: {line}"));
    }
    if condition(&object, well_known::READY)["status"] != "True" {
        print(
            "The cluster is not Ready. Nothing is deleted there, and the drain does not end, until it returns.",
        );
    }
    if simulated.partial {
        print("You may not read all workloads, so this list may be incomplete.");
    }
    Ok(format!("cluster/{cluster} is unchanged (dry run)"))
}

/// Prints each change, and returns the last line.
pub async fn run(flags: &DrainFlags) -> Result<String, Box<dyn Error>> {
    let (client, cluster) = (flags.target.data.open().await?, &flags.target.cluster);
    let taints = [CORDON, if flags.force { FORCED_DRAIN } else { DRAIN }];
    if flags.dry_run {
        return dry_run(&client, cluster, &taints, flags.force).await;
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
                Progress::Leaving(state) => print(&format!("{name}: {state}")),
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
            return Err(format!("{left} workload(s) are still in {cluster} after {}{cause}. The drain goes on; `uncordon {cluster}` ends it, and --force deletes them", flags.timeout).into());
        }
        // A cluster with many workloads is polled less often.
        tokio::time::sleep_until(
            deadline.min(Instant::now() + POLL_INTERVAL.max(started.elapsed() * 2)),
        )
        .await;
    }
}
