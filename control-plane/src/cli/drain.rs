//! The `drain` command. It taints the cluster, and watches the control plane move the workloads.

use std::{collections::BTreeMap, error::Error, time::Duration};

use clap::Args;
use evenkeel_propagation::binding::full_name;
use evenkeel_shared::{
    binding::{ResourceBinding, TargetCluster},
    moves::REPLACEMENT_BLOCKED,
    names,
    simulation::{PlacementSimulationStatus, SimulatedWorkload},
    well_known,
};
use http::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    cordon::{CORDON, ClusterFlags, DRAIN, FORCED_DRAIN, Taint, change_taints, changed_taints},
    remote::{AdminClient, AdminClientError, CLUSTERS, condition},
    survivability::{SIMULATIONS, TIMEOUT},
};
use crate::{
    config::value::Span,
    controllers::drain::progress::{self, Progress},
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

/// Says what a drain would do to one object that is in the cluster.
fn describe(effect: &SimulatedWorkload, cluster: &str, is_forced: bool) -> String {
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
    if stays || (is_blocked && (!is_forced || message.contains("purgeMode Never"))) {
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
        (gaining, 0) => format!("would move to {gaining}"),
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
    let needed = progress::needed(cluster, &bindings);
    let mut lines: BTreeMap<_, _> = progress::of_cluster(cluster, bindings)
        .into_iter()
        .map(unchanged)
        .collect();
    for effect in simulated
        .workloads
        .iter()
        .filter(|effect| effect.before.iter().any(|target| target.name == cluster))
    {
        let resource = &effect.resource;
        let name = format!(
            "{} {}",
            resource.kind,
            full_name((&resource.namespace, &resource.name))
        );
        let line = if needed.contains(&name) && effect.reason.is_empty() {
            format!("would stay, because {}", progress::NEEDED)
        } else {
            describe(effect, cluster, is_forced)
        };
        lines.insert(name, line);
    }
    for (name, line) in lines {
        println!("{name}: {line}");
    }
    if simulated.partial {
        println!("You may not read all workloads, so this list may be incomplete.");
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
    println!("cluster/{cluster} cordoned");
    let (deadline, mut known) = (Instant::now() + flags.timeout.0, BTreeMap::new());
    loop {
        let started = Instant::now();
        let current = progress::of_cluster(cluster, bindings(&client, cluster).await?);
        let left = current
            .values()
            .filter(|progress| !matches!(progress, Progress::Stays(_)))
            .count();
        for name in known.keys().filter(|name| !current.contains_key(*name)) {
            println!("{name}: evicted ({left} left)");
        }
        for (name, progress) in current
            .iter()
            .filter(|(name, progress)| known.get(*name) != Some(*progress))
        {
            match progress {
                Progress::Stays(why) => println!("{name}: stays, because {why}"),
                Progress::Follows => println!("{name}: waiting for the workloads that may need it"),
                Progress::Leaving(state) => println!("{name}: {state}"),
            }
        }
        known = current;
        if left == 0 {
            return Ok(format!("cluster/{cluster} drained"));
        }
        let object = client.get(&format!("{CLUSTERS}/{cluster}")).await?;
        if !object["spec"]["taints"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|taint| taint["key"] == DRAIN.0)
        {
            return Err(
                format!("the cluster {cluster} was uncordoned before it was drained").into(),
            );
        }
        if Instant::now() >= deadline {
            let cause = if condition(&object, well_known::READY)["status"] == "True" {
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
