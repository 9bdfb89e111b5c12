//! Propagation latency: sends workloads one at a time through real agents to simulated member clusters.

use std::{collections::HashMap, time::Duration};

use evenkeel_store::{Key, Resource, Scope};
use evenkeel_tests::{
    fleet::{gauge::Gauge, latency::Summary},
    harness::{Agent, ControlPlane, Target, Timings},
    watch::Watch,
};
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    LoadError, MissedTargets, check_target,
    objects::{self, NAMESPACE},
};

/// Timeout for the clusters to become Ready after their agents start.
const JOIN_TIMEOUT: Duration = Duration::from_mins(5);
/// Timeout for one workload.
const WORKLOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Targets in milliseconds: p50 and p99 until the object is in the member, and p50 until its status is aggregated.
const ARRIVAL_TARGETS: (f64, f64) = (30.0, 100.0);
const STATUS_TARGET: f64 = 80.0;

#[derive(clap::Args)]
pub struct Flags {
    /// Number of member clusters, each with its own agent process.
    #[arg(long, default_value_t = 100)]
    agents: usize,
    /// Number of workloads.
    #[arg(long, default_value_t = 500)]
    workloads: usize,
    /// Pause between the completion of one workload and the start of the next.
    #[arg(long, default_value = "50ms", value_parser = humantime::parse_duration)]
    pause: Duration,
}

pub async fn run(flags: &Flags) -> Result<MissedTargets, LoadError> {
    let mut control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    let members: Vec<Target> =
        stream::iter(0..flags.agents)
            .map(|index| async move {
                Target::simulated(&format!("member-{index:03}"), "eu-west-1").await
            })
            .buffered(8)
            .collect()
            .await;
    let agents: Vec<Agent> = members
        .iter()
        .map(|member| Agent::join(&control_plane, member))
        .collect();
    for member in &members {
        control_plane
            .wait_for_ready_status(&member.name, "True", JOIN_TIMEOUT)
            .await;
    }
    let mut connection = control_plane.admin_endpoint().connect().await?;
    objects::create_namespace(&mut connection).await?;
    let mut watching = control_plane.admin_endpoint().connect().await?;
    let mut statuses = StatusLatencies {
        templates: Watch::open(&mut watching, &objects::deployments()).await?,
        started: HashMap::new(),
        first: HashMap::new(),
        ready: HashMap::new(),
    };

    let gauge = Gauge::start(control_plane.process().pid());
    let mut arrived = Vec::new();
    for number in 0..flags.workloads {
        let member = &members[number % members.len()];
        let name = format!("web-{number}");
        let workload = objects::deployment(&name, "one", 2);
        let placement = json!({"clusterAffinity": {"clusterNames": [member.name]}});
        let policy = objects::policy(&name, &json!({"name": name}), &placement);
        let arrival = arrival(member, &name);
        let started = Instant::now();
        let write = async {
            objects::create(&mut connection, &objects::deployments(), &workload).await?;
            objects::create(&mut connection, &objects::policies(), &policy).await
        };
        statuses.started.insert(name.clone(), started);
        let back = statuses.first(&name);
        let all = async { tokio::join!(write, arrival, back) };
        let (written, arrival, back) = tokio::time::timeout(WORKLOAD_TIMEOUT, all)
            .await
            .map_err(|_| format!("{name} has no aggregated status within {WORKLOAD_TIMEOUT:?}"))?;
        written?;
        arrived.push(arrival - started);
        back?;
        tokio::time::sleep(flags.pause).await;
    }
    let cost = gauge.read();
    tokio::time::timeout(WORKLOAD_TIMEOUT, statuses.all_ready())
        .await
        .map_err(|_| format!("not all pods are ready within {WORKLOAD_TIMEOUT:?}"))??;
    drop(agents);

    let mut applied = statuses.first.into_values().collect::<Vec<_>>();
    let mut ready = statuses.ready.into_values().collect::<Vec<_>>();
    let [arrived, applied, ready] =
        [&mut arrived, &mut applied, &mut ready].map(|samples| Summary::of(samples));
    println!(
        "{} workloads through {} agents, one at a time",
        flags.workloads, flags.agents
    );
    println!("  in the member          {arrived}");
    println!("  status aggregated      {applied}");
    println!("  all pods ready         {ready}");
    println!(
        "  control plane          {:.0} MB resident, {:.2} cores",
        cost.resident_megabytes, cost.cores
    );
    let mut missed = MissedTargets::new();
    check_target(
        &mut missed,
        "in the member, p50",
        arrived.p50,
        ARRIVAL_TARGETS.0,
    );
    check_target(
        &mut missed,
        "in the member, p99",
        arrived.p99,
        ARRIVAL_TARGETS.1,
    );
    check_target(
        &mut missed,
        "status aggregated, p50",
        applied.p50,
        STATUS_TARGET,
    );
    Ok(missed)
}

/// Returns a future that resolves to the time at which the Deployment is created in the member.
fn arrival(member: &Target, name: &str) -> impl Future<Output = Instant> + use<> {
    let resource = Resource::new("apps", "deployments");
    let key = Key::new(resource, Some(NAMESPACE), name);
    let store = member.member().store.clone();
    let (_, mut watch) = store.list_and_watch(&Scope::object(&key));
    async move {
        // The object does not exist yet, so the first event of its watch is its creation.
        let _ = watch.next().await;
        drop(store);
        Instant::now()
    }
}

/// Status aggregation latencies of the Deployments on the control plane, by name.
struct StatusLatencies {
    templates: Watch,
    started: HashMap<String, Instant>,
    /// Time until the first aggregated status.
    first: HashMap<String, Duration>,
    /// Time until all replicas were ready.
    ready: HashMap<String, Duration>,
}

impl StatusLatencies {
    async fn read(&mut self) -> Result<(), LoadError> {
        let event = self.templates.next().await?;
        let event = event.ok_or("the watch of the control plane ended")?;
        let object: &Value = &event["object"];
        let status = &object["status"];
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        // The control plane writes no conditions of its own, so any condition comes from the member.
        let Some(started) = self
            .started
            .get(name)
            .filter(|_| !status["conditions"].is_null())
        else {
            return Ok(());
        };
        let took = started.elapsed();
        self.first.entry(name.to_owned()).or_insert(took);
        if status["readyReplicas"] == object["spec"]["replicas"] {
            self.ready.entry(name.to_owned()).or_insert(took);
        }
        Ok(())
    }

    async fn first(&mut self, name: &str) -> Result<(), LoadError> {
        while !self.first.contains_key(name) {
            self.read().await?;
        }
        Ok(())
    }

    async fn all_ready(&mut self) -> Result<(), LoadError> {
        while self.ready.len() < self.started.len() {
            self.read().await?;
        }
        Ok(())
    }
}
