//! Placement at scale: many workloads over many clusters. The clusters are simulated agents without member clusters.

use std::{
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use evenkeel_tests::{
    fleet::{
        agent::{Fleet, Profile, Stage, run_simulated_agent},
        endpoint::FleetConnector,
        gauge::Gauge,
        metrics,
    },
    harness::{
        ControlPlane, Timings,
        etcd::Etcd,
        eventually,
        process::{cpu_time, peak_resident, program},
    },
    targets::record_figure,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;
use tokio::{
    task::{AbortHandle, JoinSet},
    time::Instant,
};

use crate::{
    LoadError, MissedTargets, check_target,
    latency::{Probe, median},
    objects,
};

const CONTROL_PLANE: &str = "evenkeel-control-plane";
/// Timeout for each stage of the run.
pub const STAGE_TIMEOUT: Duration = Duration::from_mins(40);
/// The control plane counts as idle when it has reconciled no resource template for this long.
const IDLE_AFTER: Duration = Duration::from_secs(3);
/// Interval between two counts of the bindings.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The shortest interval between the starts of two agents.
const JOIN_INTERVAL: Duration = Duration::from_millis(4);
/// The shortest interval between two scrapes of the metrics.
const SCRAPE_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_PROBES: usize = 11;
const CHECKED_BINDINGS: usize = 100;
/// Number of concurrent requests while the workloads are created.
const WRITERS: usize = 16;
/// Target for the initial placement, in milliseconds.
const PLACEMENT_TARGET: f64 = 2000.0;
/// Target for the writes after a restart. They are the control plane's own records, whatever the size of the fleet.
const RESTART_WRITES_TARGET: f64 = 20.0;
/// Target for idle CPU usage, in cores per thousand clusters, when the only load is their lease renewals.
const IDLE_CPU_TARGET: f64 = 0.05;

#[derive(clap::Args)]
pub struct Flags {
    /// Number of clusters.
    #[arg(long, default_value_t = 1000)]
    pub clusters: usize,
    /// Number of workloads: half of them Duplicated, half Divided.
    #[arg(long, default_value_t = 1000)]
    pub workloads: usize,
    /// Number of clusters for each Duplicated workload.
    #[arg(long, default_value_t = 10)]
    copies: usize,
    /// Number of clusters for each Divided workload, with two replicas in each.
    #[arg(long, default_value_t = 100)]
    shares: usize,
    /// How long to measure idle CPU usage.
    #[arg(long, default_value = "30s", value_parser = humantime::parse_duration)]
    pub rest: Duration,
    /// Store the objects in one etcd member on this machine.
    #[arg(long)]
    etcd: bool,
    /// Let the agents report a status for each Work.
    #[arg(long)]
    statuses: bool,
    /// At the end, upgrade to the control plane in this folder, unless that is the one that runs, and restart once more.
    #[arg(long, value_name = "FOLDER")]
    upgrade_to: Option<PathBuf>,
}

/// The clusters' simulated agents, each a task that can be aborted.
pub struct Agents {
    tasks: JoinSet<()>,
    handles: Vec<AbortHandle>,
    _stage: tokio::sync::watch::Sender<Stage>,
}

impl Agents {
    /// Stops the agents of `region-0`, whose names end in 0.
    pub fn stop_first_region(&self) {
        self.handles.iter().step_by(10).for_each(AbortHandle::abort);
    }
}

pub fn name(index: usize) -> String {
    format!("load-{index:04}")
}

fn join(control_plane: &ControlPlane, flags: &Flags) -> Agents {
    let (stage, stage_receiver) = tokio::sync::watch::channel(Stage::Ramp);
    let fleet = Arc::new(Fleet {
        profile: if flags.statuses {
            Profile::Reporting
        } else {
            Profile::Quiet
        },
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
        let start = phase.max(JOIN_INTERVAL.mul_f64(index as f64));
        let handle = agents.tasks.spawn(async move {
            tokio::time::sleep(start).await;
            // The region is this number modulo 8. A tenth of the clusters are in the first.
            let number = 8 * index + if index % 10 == 0 { 0 } else { 1 + index % 7 };
            run_simulated_agent(fleet, selector, name(index), number, Duration::ZERO).await;
        });
        agents.handles.push(handle);
    }
    agents
}

/// Reads a metric after a pause. A scrape is a load of its own, so the `pause` grows with the time that it takes.
async fn scrape(
    control_plane: &ControlPlane,
    name: &str,
    pause: &mut Duration,
) -> Result<f64, String> {
    tokio::time::sleep(*pause).await;
    let started = Instant::now();
    let value = control_plane.try_metric(name).await;
    *pause = (10 * started.elapsed()).clamp(SCRAPE_INTERVAL, IDLE_AFTER);
    value
}

/// Waits until no resource template has been reconciled for [`IDLE_AFTER`]. Returns when the last reconcile was observed.
pub async fn wait_until_idle(control_plane: &ControlPlane) -> Instant {
    let (mut last, mut pause) = ((Instant::now(), -1.0), SCRAPE_INTERVAL);
    eventually("placement becomes idle", STAGE_TIMEOUT, async || {
        let name = "evenkeel_propagation_turns_total";
        let reconciles = scrape(control_plane, name, &mut pause).await?;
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

/// Waits until the store has not grown for [`IDLE_AFTER`]. Returns when it last grew by more than the objects of a probe.
pub async fn last_growth(control_plane: &ControlPlane) -> Instant {
    let (mut last, mut pause) = ((Instant::now(), 0.0), Duration::ZERO);
    while last.0.elapsed() < IDLE_AFTER {
        // An overloaded control plane may not answer in time, and is not idle then.
        let objects = scrape(control_plane, "evenkeel_store_objects", &mut pause).await;
        if objects
            .as_ref()
            .map_or(true, |objects| *objects > last.1 + 15.0)
        {
            last.0 = Instant::now();
        }
        last.1 = objects.unwrap_or(last.1);
    }
    last.0
}

/// Starts a control plane with the clusters and the workloads, but without policies.
pub async fn prepare(flags: &Flags, extra: &[&str]) -> Result<(ControlPlane, Agents), LoadError> {
    let control_plane = ControlPlane::start_with(Timings::DEFAULT, extra).await;
    let agents = join(&control_plane, flags);
    let all = flags.clusters;
    eventually("all clusters are Ready", STAGE_TIMEOUT, async || {
        let response = control_plane
            .admin_endpoint()
            .once(http::Method::GET, "/metrics", None)
            .await;
        let text = response.map_err(|error| error.to_string())?.text();
        let ready = metrics::sum(&text, r#"evenkeel_clusters{ready="True"}"#).unwrap_or(0.0);
        if ready >= all as f64 {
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
    let etcd = flags.etcd.then(Etcd::start);
    let store = etcd.as_ref().map(Etcd::flag);
    let (mut control_plane, _agents) = prepare(flags, store.as_deref().as_slice()).await?;
    let mut missed = MissedTargets::new();
    measure_fan_out(&mut control_plane, flags, &mut missed).await?;

    let gauge = Gauge::start(control_plane.process().pid());
    tokio::time::sleep(flags.rest).await;
    let usage = gauge.read();
    println!("  idle: {usage}");
    record_figure("idle_cores", usage.cores);
    record_figure("megabytes", usage.resident_megabytes);
    let target = IDLE_CPU_TARGET * (flags.clusters as f64 / 1e3).max(1.0);
    if usage.cores > target {
        missed.push(format!("idle: {:.3} cores, target {target}", usage.cores));
    }

    record_figure("store_megabytes", store_megabytes(&control_plane));
    let own = program(CONTROL_PLANE);
    measure_restart(&mut control_plane, &own, "", &mut missed).await;
    let upgrade = flags
        .upgrade_to
        .as_ref()
        .map(|folder| folder.join(CONTROL_PLANE));
    if let Some(new) = upgrade.filter(|new| *new != own) {
        for prefix in ["converting_", "converted_"] {
            measure_restart(&mut control_plane, &new, prefix, &mut missed).await;
        }
    }
    Ok(missed)
}

/// Places the workloads, and measures the time until the store has stopped growing and until all reconciles have ended.
async fn measure_fan_out(
    control_plane: &mut ControlPlane,
    flags: &Flags,
    missed: &mut MissedTargets,
) -> Result<(), LoadError> {
    let (mut probe, mut idle_latencies) = (Probe::start(control_plane).await?, Vec::new());
    for _ in 0..IDLE_PROBES {
        idle_latencies.push(probe.measure().await?.1);
    }
    let pid = control_plane.process().pid();
    let (empty, used) = (
        control_plane.process().resident() as f64,
        cpu_time(pid).unwrap_or_default(),
    );
    let started = Instant::now();
    let mut samples = Vec::new();
    let probing = async {
        loop {
            match probe.measure().await {
                Ok(sample) => samples.push(sample),
                Err(error) => break error,
            }
        }
    };
    let fan_out = async {
        let placed = place_workloads(control_plane, flags).await?;
        Ok::<_, LoadError>((placed, last_growth(control_plane).await))
    };
    let (placed, written) = tokio::select! {
        ended = fan_out => ended?,
        error = probing, if !flags.statuses => return Err(error),
    };
    let placed = placed.as_secs_f64() * 1e3;
    println!(
        "{} workloads over {} clusters: placed after {placed:.0} ms",
        flags.workloads, flags.clusters
    );
    if flags.clusters * flags.workloads <= 1_000_000 {
        check_target(missed, "initial placement", placed, PLACEMENT_TARGET);
    }
    samples.retain(|(began, _)| *began < written);
    let latencies = [
        idle_latencies,
        samples.iter().map(|(_, took)| *took).collect(),
    ]
    .map(median);
    println!(
        "  a small change takes {:.1} ms before the fan-out, and {:.1} ms during it",
        latencies[0], latencies[1]
    );
    let idle = wait_until_idle(control_plane).await;
    let [written, idle] = [written, idle].map(|end| (end - started).as_secs_f64());
    let used = cpu_time(pid)
        .unwrap_or_default()
        .saturating_sub(used)
        .as_secs_f64();
    let (resident, peak) = (
        control_plane.process().resident() as f64,
        peak_resident(pid).unwrap_or(0) as f64,
    );
    let page = control_plane
        .object("/apis/work.karmada.io/v1alpha1/works?limit=1")
        .await?;
    let works = page["metadata"]["remainingItemCount"]
        .as_f64()
        .unwrap_or(0.0)
        + 1.0;
    println!(
        "  {works} Works are written after {written:.1} s; idle after {idle:.1} s and {used:.1} s of processor time"
    );
    println!(
        "  control plane {:.0} MB resident, {:.0} MB before, {:.0} MB at most",
        resident / 1e6,
        empty / 1e6,
        peak / 1e6
    );
    for (name, value) in [
        ("works", works),
        ("idle_seconds", idle),
        ("idle_latency_ms", latencies[0]),
        ("busy_latency_ms", latencies[1]),
        ("works_per_second", works / written),
        ("cpu_microseconds_per_work", used * 1e6 / works),
        ("kilobytes_per_work", (resident - empty) / 1e3 / works),
        ("peak_megabytes", peak / 1e6),
    ] {
        record_figure(name, value);
    }
    if flags.statuses {
        check_statuses(control_plane).await?;
    }
    check_bindings(control_plane, flags).await
}

/// Checks that the first cluster's agent has reported each of its Works.
async fn check_statuses(control_plane: &ControlPlane) -> Result<(), LoadError> {
    let path = format!(
        "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-{}/works",
        name(0)
    );
    let list = control_plane.object(&path).await?;
    let works = list["items"].as_array().into_iter().flatten();
    match works
        .filter(|work| work["status"]["manifestStatuses"].is_null())
        .count()
    {
        0 => Ok(()),
        count => Err(format!("{count} Works of {} have no status", name(0)).into()),
    }
}

/// Returns the seconds from `started` until the control plane is ready.
async fn wait_until_ready(control_plane: &ControlPlane, started: Instant) -> f64 {
    eventually("the control plane is ready", STAGE_TIMEOUT, async || {
        let endpoint = control_plane.anonymous();
        match endpoint.once(http::Method::GET, "/readyz", None).await {
            Ok(response) if response.code.is_success() => Ok(()),
            Ok(response) => Err(response.text()),
            Err(error) => Err(error.to_string()),
        }
    })
    .await;
    started.elapsed().as_secs_f64()
}

/// Returns the disk space that the embedded store's file takes.
pub fn store_megabytes(control_plane: &ControlPlane) -> f64 {
    let file = std::fs::metadata(control_plane.data_dir().join("store.redb"));
    file.map_or(0.0, |file| file.blocks() as f64 * 512.0 / 1e6)
}

/// Kills the control plane and starts `program` on its store. The names of the figures begin with `prefix`.
async fn measure_restart(
    control_plane: &mut ControlPlane,
    program: &Path,
    prefix: &str,
    missed: &mut MissedTargets,
) {
    let started = Instant::now();
    control_plane.restart_as(program);
    let up = wait_until_ready(control_plane, started).await;
    eventually("the first reconcile", STAGE_TIMEOUT, async || {
        let reconciles = control_plane
            .try_metric("evenkeel_propagation_turns_total")
            .await?;
        (reconciles > 0.0)
            .then_some(())
            .ok_or("there is none".to_owned())
    })
    .await;
    let done = (wait_until_idle(control_plane).await - started).as_secs_f64();
    let writes = control_plane.metric("evenkeel_store_writes_total").await;
    println!(
        "  {prefix}restart: ready after {up:.1} s, all workloads reconciled after {done:.1} s, with {writes} writes"
    );
    for (name, value) in [
        ("restart_seconds", up),
        ("resync_seconds", done),
        ("restart_writes", writes),
    ] {
        record_figure(&format!("{prefix}{name}"), value);
    }
    if writes > RESTART_WRITES_TARGET {
        missed.push(format!("a restart made {writes} writes"));
    }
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
    place_staged(control_plane, flags, None).await
}

/// Does the same as [`place_workloads`], with a RolloutStrategy.
pub async fn place_staged(
    control_plane: &ControlPlane,
    flags: &Flags,
    strategy: Option<&str>,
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
        let mut body = objects::policy(kind, &selects, &placement);
        if let Some(name) = strategy {
            body["spec"]["rolloutStrategyName"] = name.into();
        }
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

/// Checks that the first bindings were created with their clusters.
pub async fn check_bindings(control_plane: &ControlPlane, flags: &Flags) -> Result<(), LoadError> {
    let all = control_plane
        .object(&format!("{}?limit={CHECKED_BINDINGS}", objects::bindings()))
        .await?;
    let bindings = all["items"].as_array().into_iter().flatten();
    for binding in bindings.filter(|one| one["spec"]["placement"]["clusterAffinity"].is_null()) {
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
