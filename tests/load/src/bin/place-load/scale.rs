//! Placement at scale: many workloads over many clusters. The clusters are simulated agents without member clusters.

use std::{sync::Arc, time::Duration};

use evenkeel_tests::{
    fleet::{
        agent::{Fleet, Profile, Stage, run_simulated_agent},
        endpoint::FleetConnector,
        gauge::Gauge,
        objects as wire_objects,
    },
    harness::{ControlPlane, Timings, eventually},
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::Instant,
};

use crate::{LoadError, MissedTargets, check_target, objects};

/// Timeout for each stage of the run.
const STAGE_TIMEOUT: Duration = Duration::from_mins(5);
/// The control plane counts as idle when it has reconciled no resource template for this long.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Interval between two counts of the bindings.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Number of concurrent requests while the workloads are created.
const WRITERS: usize = 16;
/// Target for the initial placement, in milliseconds.
const PLACEMENT_TARGET: f64 = 2000.0;
/// Target for idle CPU usage, in cores, when the only load is the clusters' lease renewals.
const IDLE_CPU_TARGET: f64 = 0.05;

#[derive(clap::Args)]
pub struct Flags {
    /// Number of clusters.
    #[arg(long, default_value_t = 1000)]
    clusters: usize,
    /// Number of workloads: half of them Duplicated, half Divided.
    #[arg(long, default_value_t = 1000)]
    workloads: usize,
    /// Number of clusters for each Duplicated workload.
    #[arg(long, default_value_t = 10)]
    copies: usize,
    /// Number of clusters for each Divided workload, with two replicas in each.
    #[arg(long, default_value_t = 100)]
    shares: usize,
    /// How long to measure idle CPU usage.
    #[arg(long, default_value = "30s", value_parser = humantime::parse_duration)]
    rest: Duration,
}

/// The clusters' simulated agents, each a task that can be aborted.
pub struct Agents {
    tasks: JoinSet<()>,
    handles: Vec<AbortHandle>,
    _stage: tokio::sync::watch::Sender<Stage>,
}

fn name(index: usize) -> String {
    format!("load-{index:04}")
}

fn join(control_plane: &ControlPlane, flags: &Flags) -> Agents {
    let (stage, stage_receiver) = tokio::sync::watch::channel(Stage::Ramp);
    let fleet = Arc::new(Fleet {
        profile: Profile::Quiet,
        interval: Duration::from_secs(10),
        stage: stage_receiver,
    });
    let connector = FleetConnector::new(vec![control_plane.address], &control_plane.data_dir());
    let mut agents = Agents {
        tasks: JoinSet::new(),
        handles: Vec::new(),
        _stage: stage,
    };
    for index in 0..flags.clusters {
        let selector = connector.selector_for(&name(index), fleet.interval);
        let share = index as f64 / flags.clusters as f64;
        let (fleet, phase) = (Arc::clone(&fleet), fleet.interval.mul_f64(share));
        let handle = agents.tasks.spawn(async move {
            tokio::time::sleep(phase).await;
            run_simulated_agent(fleet, selector, name(index), index, phase).await;
        });
        agents.handles.push(handle);
    }
    agents
}

/// Waits until no resource template has been reconciled for [`IDLE_AFTER`]. Returns when the last reconcile was observed.
pub async fn wait_until_idle(control_plane: &ControlPlane) -> Instant {
    let mut last = (Instant::now(), -1.0);
    eventually("placement becomes idle", STAGE_TIMEOUT, async || {
        let reconciles = control_plane
            .metric("evenkeel_propagation_turns_total")
            .await;
        if (reconciles - last.1).abs() > 0.5 {
            last = (Instant::now(), reconciles);
        }
        if last.0.elapsed() >= IDLE_AFTER {
            Ok(())
        } else {
            Err(format!("{reconciles} reconciles"))
        }
    })
    .await;
    last.0
}

/// Starts a control plane with the clusters and the workloads, but without policies.
pub async fn prepare(flags: &Flags, extra: &[&str]) -> Result<(ControlPlane, Agents), LoadError> {
    let control_plane = ControlPlane::start_with(Timings::DEFAULT, extra).await;
    let agents = join(&control_plane, flags);
    let all = flags.clusters;
    eventually("all clusters are Ready", STAGE_TIMEOUT, async || {
        let ready = ready(&control_plane).await?;
        if ready == all {
            Ok(())
        } else {
            Err(format!("{ready} of {all}"))
        }
    })
    .await;
    create(&control_plane, flags).await?;
    wait_until_idle(&control_plane).await;
    Ok((control_plane, agents))
}

pub async fn run(flags: &Flags) -> Result<MissedTargets, LoadError> {
    let (mut control_plane, agents) = prepare(flags, &[]).await?;
    let empty = control_plane.process().resident();

    let mut missed = MissedTargets::new();
    let started = Instant::now();
    let placed = place_workloads(&control_plane, flags).await?;
    check_bindings(&control_plane, flags).await?;
    println!(
        "{} workloads over {} clusters: placed after {:.0} ms",
        flags.workloads,
        flags.clusters,
        placed.as_secs_f64() * 1e3
    );
    check_target(
        &mut missed,
        "initial placement",
        placed.as_secs_f64() * 1e3,
        PLACEMENT_TARGET,
    );
    let written = wait_until_idle(&control_plane).await - started;
    let objects = control_plane.metric("evenkeel_store_objects").await;
    let resident = control_plane.process().resident();
    println!(
        "  all Works are written after {:.1} s: {objects:.0} objects",
        written.as_secs_f64()
    );
    println!(
        "  control plane {:.0} MB resident, {:.0} MB before",
        resident as f64 / 1e6,
        empty as f64 / 1e6
    );

    let gauge = Gauge::start(control_plane.process().pid());
    tokio::time::sleep(flags.rest).await;
    let cores = gauge.read().cores;
    println!("  idle: {cores:.3} cores");
    if cores > IDLE_CPU_TARGET {
        missed.push(format!("idle: {cores:.3} cores, target {IDLE_CPU_TARGET}"));
    }

    let held = workloads_in_cluster(&control_plane, &name(0)).await?;
    let before = control_plane
        .metric("evenkeel_propagation_turns_total")
        .await;
    agents.handles[0].abort();
    control_plane
        .wait_for_ready_status(&name(0), "Unknown", STAGE_TIMEOUT)
        .await;
    wait_until_idle(&control_plane).await;
    let reconciles = control_plane
        .metric("evenkeel_propagation_turns_total")
        .await
        - before;
    println!("  a cluster with {held} workloads fails: {reconciles:.0} reconciles");
    // Allow four per workload: one for the cluster's state change, one for the resulting write, and the same for its taint.
    if reconciles > 4.0 * held as f64 + 10.0 {
        missed.push(format!(
            "{reconciles:.0} reconciles for the {held} workloads of a failed cluster"
        ));
    }

    let started = Instant::now();
    control_plane.restart().await;
    let up = started.elapsed();
    let done = wait_until_idle(&control_plane).await - started;
    println!(
        "  restart: ready after {:.1} s, all workloads reconciled after {:.1} s",
        up.as_secs_f64(),
        done.as_secs_f64()
    );
    Ok(missed)
}

/// Counts the Ready clusters.
async fn ready(control_plane: &ControlPlane) -> Result<usize, String> {
    let list = control_plane.object(wire_objects::CLUSTERS).await?;
    let is_ready = |cluster: &&Value| {
        let conditions = cluster["status"]["conditions"].as_array();
        let mut conditions = conditions.into_iter().flatten();
        conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
    };
    let clusters = list["items"].as_array().into_iter().flatten();
    Ok(clusters.filter(is_ready).count())
}

async fn create(control_plane: &ControlPlane, flags: &Flags) -> Result<(), LoadError> {
    let endpoint = control_plane.admin_endpoint();
    objects::create_namespace(&mut endpoint.connect().await?).await?;
    let parts = (0..WRITERS).map(|writer| {
        let endpoint = endpoint.clone();
        async move {
            let mut connection = endpoint.connect().await?;
            for number in (writer..flags.workloads).step_by(WRITERS) {
                let (kind, replicas) = match number % 2 {
                    0 => ("copied", 2),
                    _ => ("divided", 2 * flags.shares),
                };
                let body = objects::deployment(&format!("web-{number}"), kind, replicas);
                objects::create(&mut connection, &objects::deployments(), &body).await?;
            }
            Ok::<_, LoadError>(())
        }
    });
    stream::iter(parts)
        .buffer_unordered(WRITERS)
        .try_collect::<()>()
        .await
}

/// Creates the policies, and waits until every workload has a scheduled binding. Counts the bindings with `limit=1` lists,
/// because a watch would add the time to transfer megabytes of bindings while the Works are being written.
pub async fn place_workloads(
    control_plane: &ControlPlane,
    flags: &Flags,
) -> Result<Duration, LoadError> {
    let groups = |count: usize| json!([{"spreadByField": "cluster", "minGroups": count, "maxGroups": count}]);
    let copied = json!({"spreadConstraints": groups(flags.copies)});
    let divided = json!({
        "spreadConstraints": groups(flags.shares),
        "replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted",
            "weightPreference": {"dynamicWeight": "AvailableReplicas"}},
    });
    let mut connection = control_plane.admin_endpoint().connect().await?;
    let started = Instant::now();
    for (kind, placement) in [("copied", copied), ("divided", divided)] {
        let selects = json!({"labelSelector": {"matchLabels": {"kind": kind}}});
        let body = objects::policy(kind, &selects, &placement);
        objects::create(&mut connection, &objects::policies(), &body).await?;
    }
    let first = format!("{}?limit=1", objects::bindings());
    let mut polls = tokio::time::interval(POLL_INTERVAL);
    loop {
        polls.tick().await;
        let page = connection.get(&first).await?.json()?;
        let more = page["metadata"]["remainingItemCount"].as_u64().unwrap_or(0);
        let bound = page["items"].as_array().map_or(0, Vec::len) + usize::try_from(more)?;
        if bound >= flags.workloads {
            break;
        }
        if started.elapsed() > STAGE_TIMEOUT {
            return Err(format!("only {bound} workloads have a binding").into());
        }
    }
    Ok(started.elapsed())
}

/// Checks that every binding was created with its clusters.
pub async fn check_bindings(control_plane: &ControlPlane, flags: &Flags) -> Result<(), LoadError> {
    let all = control_plane.object(&objects::bindings()).await?;
    for binding in all["items"].as_array().into_iter().flatten() {
        let clusters = binding["spec"]["clusters"].as_array().map_or(0, Vec::len);
        let metadata = &binding["metadata"];
        if metadata["generation"] != 1 || ![flags.copies, flags.shares].contains(&clusters) {
            return Err(format!(
                "{} was not created with the expected number of clusters",
                metadata["name"]
            )
            .into());
        }
    }
    Ok(())
}

/// Counts the workloads that are scheduled to `cluster`.
async fn workloads_in_cluster(
    control_plane: &ControlPlane,
    cluster: &str,
) -> Result<usize, LoadError> {
    let list = control_plane.object(&objects::bindings()).await?;
    let has_it = |binding: &&Value| {
        let clusters = binding["spec"]["clusters"].as_array();
        clusters
            .into_iter()
            .flatten()
            .any(|target| target["name"] == cluster)
    };
    let bindings = list["items"].as_array().into_iter().flatten();
    Ok(bindings.filter(has_it).count())
}
