//! One workload after the other, through real agents into simulated members.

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
    Failed, Missed, hold,
    objects::{self, NAMESPACE},
};

/// From the start of the agents until the last is Ready.
const JOINS: Duration = Duration::from_mins(5);
/// For one workload.
const PATIENCE: Duration = Duration::from_secs(30);
/// The bars, in milliseconds: the object in the member, half of them and all but one in a hundred; the status back.
const ARRIVED: (f64, f64) = (30.0, 100.0);
const RETURNED: f64 = 80.0;

#[derive(clap::Args)]
pub struct Flags {
    /// Members, each with an agent of its own: as many processes.
    #[arg(long, default_value_t = 100)]
    agents: usize,
    /// Workloads.
    #[arg(long, default_value_t = 500)]
    workloads: usize,
    /// Between one that is done and the next.
    #[arg(long, default_value = "50ms", value_parser = humantime::parse_duration)]
    pause: Duration,
}

pub async fn run(flags: &Flags) -> Result<Missed, Failed> {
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
        control_plane.turns(&member.name, "True", JOINS).await;
    }
    let mut connection = control_plane.admin_endpoint().connect().await?;
    objects::create_namespace(&mut connection).await?;
    let mut watching = control_plane.admin_endpoint().connect().await?;
    let mut returns = Returns {
        templates: Watch::open(&mut watching, &objects::deployments()).await?,
        begun: HashMap::new(),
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
        let begun = Instant::now();
        let write = async {
            objects::create(&mut connection, &objects::deployments(), &workload).await?;
            objects::create(&mut connection, &objects::policies(), &policy).await
        };
        returns.begun.insert(name.clone(), begun);
        let back = returns.first(&name);
        let all = async { tokio::join!(write, arrival, back) };
        let (written, arrival, back) = tokio::time::timeout(PATIENCE, all)
            .await
            .map_err(|_| format!("{name} is not back within {PATIENCE:?}"))?;
        written?;
        arrived.push(arrival - begun);
        back?;
        tokio::time::sleep(flags.pause).await;
    }
    let cost = gauge.read();
    tokio::time::timeout(PATIENCE, returns.all_ready())
        .await
        .map_err(|_| format!("not all pods are ready within {PATIENCE:?}"))??;
    drop(agents);

    let mut applied = returns.first.into_values().collect::<Vec<_>>();
    let mut ready = returns.ready.into_values().collect::<Vec<_>>();
    let [arrived, applied, ready] =
        [&mut arrived, &mut applied, &mut ready].map(|samples| Summary::of(samples));
    println!(
        "{} workloads through {} agents, one after the other",
        flags.workloads, flags.agents
    );
    println!("  in the member          {arrived}");
    println!("  its status is back     {applied}");
    println!("  all its pods are ready {ready}");
    println!(
        "  control plane          {:.0} MB resident, {:.2} cores",
        cost.resident_megabytes, cost.cores
    );
    let mut missed = Missed::new();
    hold(&mut missed, "in the member, p50", arrived.p50, ARRIVED.0);
    hold(&mut missed, "in the member, p99", arrived.p99, ARRIVED.1);
    hold(&mut missed, "status back, p50", applied.p50, RETURNED);
    Ok(missed)
}

/// When a Deployment is in the member.
fn arrival(member: &Target, name: &str) -> impl Future<Output = Instant> + use<> {
    let resource = Resource::new("apps", "deployments");
    let key = Key::new(resource, Some(NAMESPACE), name);
    let store = member.member().store.clone();
    let (_, mut watch) = store.list_and_watch(&Scope::object(&key));
    async move {
        // The watch of one object that is not there yet begins with its creation.
        let _ = watch.next().await;
        drop(store);
        Instant::now()
    }
}

/// What Deployments come to show of their copies, by name.
struct Returns {
    templates: Watch,
    begun: HashMap<String, Instant>,
    /// Until there was anything.
    first: HashMap<String, Duration>,
    /// Until all replicas were ready.
    ready: HashMap<String, Duration>,
}

impl Returns {
    async fn read(&mut self) -> Result<(), Failed> {
        let event = self.templates.next().await?;
        let event = event.ok_or("the watch of the control plane ended")?;
        let object: &Value = &event["object"];
        let status = &object["status"];
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        // The control plane itself writes no conditions there: these are the member's.
        let Some(begun) = self
            .begun
            .get(name)
            .filter(|_| !status["conditions"].is_null())
        else {
            return Ok(());
        };
        let took = begun.elapsed();
        self.first.entry(name.to_owned()).or_insert(took);
        if status["readyReplicas"] == object["spec"]["replicas"] {
            self.ready.entry(name.to_owned()).or_insert(took);
        }
        Ok(())
    }

    async fn first(&mut self, name: &str) -> Result<(), Failed> {
        while !self.first.contains_key(name) {
            self.read().await?;
        }
        Ok(())
    }

    async fn all_ready(&mut self) -> Result<(), Failed> {
        while self.ready.len() < self.begun.len() {
            self.read().await?;
        }
        Ok(())
    }
}
