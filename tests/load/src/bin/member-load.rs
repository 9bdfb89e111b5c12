//! Agent benchmark: resource usage against a member cluster of a given size, and correctness of the reported summaries.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use clap::Parser;
use evenkeel_shared::quantity::Quantity;
use evenkeel_tests::{
    fleet::{gauge::Gauge, objects},
    harness::{Agent, ControlPlane, Target, Timings, eventually, process::peak_resident},
    member::population::Population,
    targets::{LoadError, MissedTargets, report_outcome},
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
    /// Fail if an agent's resident memory at the end of the measurement exceeds this many megabytes.
    #[arg(long)]
    resident: Option<f64>,
    /// The same limit for the control plane.
    #[arg(long)]
    control_plane_resident: Option<f64>,
    /// Duration of the measurement, which starts after the first summaries.
    #[arg(long, default_value = "1m", value_parser = humantime::parse_duration)]
    duration: Duration,
}

/// Timeout for an agent to report correct summaries of its member.
const SUMMARY_TIMEOUT: Duration = Duration::from_mins(5);

#[tokio::main]
async fn main() -> ExitCode {
    report_outcome("member-load", run(&Flags::parse()).await)
}

async fn run(flags: &Flags) -> Result<MissedTargets, LoadError> {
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
        .map(|(what, pid, limit)| (what, pid, limit, Gauge::start(pid)))
        .collect();
    tokio::time::sleep(flags.duration).await;
    let mut missed = MissedTargets::new();
    for (what, pid, limit, gauge) in gauged {
        let cost = gauge.read();
        let peak = peak_resident(pid).unwrap_or(0) as f64 / 1e6;
        println!(
            "{what}: {:.1} MB resident ({peak:.1} MB peak), {:.3} cores",
            cost.resident_megabytes, cost.cores
        );
        if let Some(limit) = limit.filter(|limit| cost.resident_megabytes > *limit) {
            missed.push(format!(
                "{what}: resident memory exceeds the target of {limit} MB"
            ));
        }
    }
    for member in &members {
        member.check_summaries(&control_plane).await?;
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
    async fn join(
        control_plane: &ControlPlane,
        name: &str,
        flags: &Flags,
    ) -> Result<Self, LoadError> {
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
        eventually(
            "the summaries match the member",
            SUMMARY_TIMEOUT,
            async || member.check_summaries(control_plane).await,
        )
        .await;
        println!(
            "{} nodes and {} pods reported correctly {:.1} s after the agent's start",
            flags.nodes,
            flags.pods,
            started.elapsed().as_secs_f64()
        );
        Ok(member)
    }

    async fn check_summaries(&self, control_plane: &ControlPlane) -> Result<(), String> {
        let cluster = control_plane.object(&self.path).await?;
        compare(&cluster["status"], &self.expected)
    }
}

/// Sums in milli-units, keyed by their JSON pointer in the Cluster's status.
type Sums = BTreeMap<&'static str, i128>;

/// Computes the expected summaries from paginated lists of the member's nodes and pods.
async fn expected(target: &Target) -> Result<Sums, LoadError> {
    let mut sums = Sums::new();
    let mut add = |pointer, value: i128| *sums.entry(pointer).or_default() += value;
    for_each_item(target, "/api/v1/nodes", |node| {
        add("/nodeSummary/totalNum", 1000);
        let allocatable = &node["status"]["allocatable"];
        for (pointer, resource) in [
            ("/resourceSummary/allocatable/cpu", "cpu"),
            ("/resourceSummary/allocatable/memory", "memory"),
            ("/resourceSummary/allocatable/pods", "pods"),
        ] {
            add(pointer, milli(&allocatable[resource])?);
        }
        Ok(())
    })
    .await?;
    for_each_item(target, "/api/v1/pods", |pod| {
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

async fn for_each_item(
    target: &Target,
    path: &str,
    mut each: impl FnMut(&Value) -> Result<(), String>,
) -> Result<(), LoadError> {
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
    for (pointer, expected) in expected {
        let found = status
            .pointer(pointer)
            .map_or_else(|| Err("not reported yet".to_owned()), milli)
            .map_err(|error| format!("{pointer}: {error}"))?;
        if found != *expected {
            return Err(format!(
                "{pointer} is {found}, expected {expected} (in milli-units)"
            ));
        }
    }
    Ok(())
}
