//! Agent benchmark: resource usage against a member cluster of a given size, and correctness of the reported summaries.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use clap::Parser;
use evenkeel_shared::quantity::Quantity;
use evenkeel_tests::{
    fleet::{gauge::Gauge, objects},
    harness::{Agent, ControlPlane, Target, Timings, eventually, process::peak_resident},
    member::population::Population,
    targets::{Failed, Missed, conclude},
};
use serde_json::Value;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Joins agents to simulated member clusters, compares their summaries with sums over the members' nodes and pods, and
/// reports the memory and CPU usage of the agents and the control plane.
#[derive(Parser)]
#[command(version, about)]
struct Flags {
    /// Number of member clusters.
    #[arg(long, default_value_t = 1)]
    members: usize,
    /// Number of nodes in each member.
    #[arg(long, default_value_t = 5_000)]
    nodes: usize,
    /// Number of pods in each member.
    #[arg(long, default_value_t = 150_000)]
    pods: usize,
    /// Target for an agent's resident memory at the end of the measurement, in megabytes.
    #[arg(long, default_value_t = 40.0)]
    resident: f64,
    /// Target for the control plane's resident memory at the end of the measurement, in megabytes.
    #[arg(long, default_value_t = 30.0)]
    control_plane_resident: f64,
    /// Duration of the measurement, which starts after the first summaries.
    #[arg(long, default_value = "1m", value_parser = humantime::parse_duration)]
    duration: Duration,
}

/// Timeout for an agent to report correct summaries of its member.
const PATIENCE: Duration = Duration::from_mins(5);

#[tokio::main]
async fn main() -> ExitCode {
    conclude("member-load", run(&Flags::parse()).await)
}

async fn run(flags: &Flags) -> Result<Missed, Failed> {
    let mut control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    let mut members = Vec::new();
    for number in 0..flags.members {
        members.push(Member::join(&control_plane, &format!("m{number}"), flags).await?);
    }
    let agents = members
        .iter_mut()
        .map(|member| ("agent", member.agent.process().pid(), flags.resident));
    let own = control_plane.process().pid();
    let programs = agents.chain([("control plane", own, flags.control_plane_resident)]);
    let gauged: Vec<_> = programs
        .map(|(what, pid, bar)| (what, pid, bar, Gauge::start(pid)))
        .collect();
    tokio::time::sleep(flags.duration).await;
    let mut missed = Missed::new();
    for (what, pid, bar, gauge) in gauged {
        let cost = gauge.read();
        let peak = peak_resident(pid).unwrap_or(0) as f64 / 1e6;
        println!(
            "{what}: {:.1} MB resident ({peak:.1} MB peak), {:.3} cores",
            cost.resident_megabytes, cost.cores
        );
        if cost.resident_megabytes > bar {
            missed.push(format!(
                "{what}: resident memory exceeds the target of {bar} MB"
            ));
        }
    }
    for member in &members {
        member.is_counted(&control_plane).await?;
    }
    Ok(missed)
}

struct Member {
    /// The API path of the member's Cluster.
    path: String,
    expected: Sums,
    agent: Agent,
    _target: Target,
}

impl Member {
    async fn join(control_plane: &ControlPlane, name: &str, flags: &Flags) -> Result<Self, Failed> {
        let population = Population {
            nodes: flags.nodes,
            regions: vec!["eu-west-1".into(), "eu-north-1".into()],
            zones_per_region: 3,
            pods: flags.pods,
        };
        let target = Target::populated(name, population).await;
        let member = Self {
            path: format!("{}/{name}", objects::CLUSTERS),
            expected: expected(&target).await?,
            agent: Agent::join(control_plane, &target),
            _target: target,
        };
        let started = tokio::time::Instant::now();
        eventually("the summaries match the member", PATIENCE, async || {
            member.is_counted(control_plane).await
        })
        .await;
        println!(
            "{} nodes and {} pods reported correctly {:.1} s after the agent's start",
            flags.nodes,
            flags.pods,
            started.elapsed().as_secs_f64()
        );
        Ok(member)
    }

    async fn is_counted(&self, control_plane: &ControlPlane) -> Result<(), String> {
        let cluster = control_plane.object(&self.path).await?;
        compare(&cluster["status"], &self.expected)
    }
}

/// Sums in milli-units, keyed by their JSON pointer in the Cluster's status.
type Sums = BTreeMap<&'static str, i128>;

/// Computes the expected summaries from paginated lists of the member's nodes and pods.
async fn expected(target: &Target) -> Result<Sums, Failed> {
    let mut sums = Sums::new();
    let mut add = |place, value: i128| *sums.entry(place).or_default() += value;
    pages(target, "/api/v1/nodes", |node| {
        add("/nodeSummary/totalNum", 1000);
        let allocatable = &node["status"]["allocatable"];
        for (place, resource) in [
            ("/resourceSummary/allocatable/cpu", "cpu"),
            ("/resourceSummary/allocatable/memory", "memory"),
            ("/resourceSummary/allocatable/pods", "pods"),
        ] {
            add(place, milli(&allocatable[resource])?);
        }
        Ok(())
    })
    .await?;
    pages(target, "/api/v1/pods", |pod| {
        add("/resourceSummary/allocated/pods", 1000);
        for container in pod["spec"]["containers"].as_array().into_iter().flatten() {
            let requests = &container["resources"]["requests"];
            add("/resourceSummary/allocated/cpu", milli(&requests["cpu"])?);
            add(
                "/resourceSummary/allocated/memory",
                milli(&requests["memory"])?,
            );
        }
        Ok(())
    })
    .await?;
    Ok(sums)
}

async fn pages(
    target: &Target,
    path: &str,
    mut each: impl FnMut(&Value) -> Result<(), String>,
) -> Result<(), Failed> {
    let mut token = String::new();
    loop {
        let request =
            http::Request::get(format!("{path}?limit=5000&continue={token}")).body(Vec::new())?;
        let list: Value = target.client.request(request).await?;
        for item in list["items"].as_array().into_iter().flatten() {
            each(item)?;
        }
        match list["metadata"]["continue"].as_str() {
            Some(next) if !next.is_empty() => next.clone_into(&mut token),
            _ => return Ok(()),
        }
    }
}

fn milli(quantity: &Value) -> Result<i128, String> {
    let text = match quantity {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        other => return Err(format!("{other} is not a quantity")),
    };
    text.parse::<Quantity>()
        .map(|quantity| quantity.milli_value().into())
        .map_err(|error| format!("{text}: {error:?}"))
}

fn compare(status: &Value, expected: &Sums) -> Result<(), String> {
    for (place, expected) in expected {
        let found = status
            .pointer(place)
            .map_or_else(|| Err("not reported yet".to_owned()), milli)
            .map_err(|error| format!("{place}: {error}"))?;
        if found != *expected {
            return Err(format!(
                "{place} is {found}, expected {expected} (in milli-units)"
            ));
        }
    }
    Ok(())
}
