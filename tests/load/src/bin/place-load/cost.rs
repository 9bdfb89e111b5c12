//! What it costs to deliver many small Deployments: processor time, memory, reconciles and writes.

use std::time::Duration;

use evenkeel_tests::{
    harness::{
        Agent, ControlPlane, Target, Timings,
        process::{cpu_time, resident},
    },
    targets::record_figure,
};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    LoadError, MissedTargets,
    latency::until_in_members,
    objects,
    scale::{store_megabytes, wait_until_idle},
};

const TIMEOUT: Duration = Duration::from_mins(20);
/// The targets for the agent: its memory per Work, and how much more a Work costs among ten times as many.
const KILOBYTES_TARGET: f64 = 5.0;
const GROWTH_TARGET: f64 = 1.3;

#[derive(clap::Args)]
pub struct Flags {
    /// Number of Deployments.
    #[arg(long, default_value_t = 3000)]
    pub workloads: usize,
}

#[derive(clap::Args)]
pub struct AgentFlags {
    /// Number of Works in the larger run. The smaller run has a tenth of them.
    #[arg(long, default_value_t = 10_000)]
    works: usize,
}

/// The processes whose usage is measured.
struct Processes {
    control_plane: u32,
    agents: Vec<u32>,
    api_servers: Vec<u32>,
}

/// Either totals at one moment, or their increase for each Deployment. The agent's figures are the mean of all agents.
struct Usage {
    control_plane_ms: f64,
    /// The control plane's resident memory. It stays a total.
    megabytes: f64,
    api_servers_ms: f64,
    agent_ms: f64,
    agent_kilobytes: f64,
    reconciles: f64,
    writes: f64,
    written_kilobytes: f64,
    /// The size of the store. It stays a total.
    store_megabytes: f64,
}

impl Usage {
    async fn read(control_plane: &ControlPlane, processes: &Processes) -> Self {
        let milliseconds = |pids: &[u32]| {
            let used: Duration = pids.iter().filter_map(|pid| cpu_time(*pid)).sum();
            used.as_secs_f64() * 1e3
        };
        let agents = &processes.agents;
        let bytes: u64 = agents.iter().filter_map(|pid| resident(*pid)).sum();
        Self {
            control_plane_ms: milliseconds(&[processes.control_plane]),
            megabytes: resident(processes.control_plane).unwrap_or(0) as f64 / 1e6,
            api_servers_ms: milliseconds(&processes.api_servers),
            agent_ms: milliseconds(agents) / agents.len() as f64,
            agent_kilobytes: bytes as f64 / 1e3 / agents.len() as f64,
            reconciles: control_plane
                .metric("evenkeel_propagation_turns_total")
                .await,
            writes: control_plane.metric("evenkeel_store_writes_total").await,
            written_kilobytes: control_plane
                .metric("evenkeel_store_written_bytes_total")
                .await
                / 1e3,
            store_megabytes: store_megabytes(control_plane),
        }
    }

    fn increase_for_each(&self, before: &Self, workloads: usize) -> Self {
        let each = |of: fn(&Self) -> f64| (of(self) - of(before)) / workloads as f64;
        Self {
            control_plane_ms: each(|usage| usage.control_plane_ms),
            megabytes: self.megabytes,
            api_servers_ms: each(|usage| usage.api_servers_ms),
            agent_ms: each(|usage| usage.agent_ms),
            agent_kilobytes: each(|usage| usage.agent_kilobytes),
            reconciles: each(|usage| usage.reconciles),
            writes: each(|usage| usage.writes),
            written_kilobytes: each(|usage| usage.written_kilobytes),
            store_megabytes: self.store_megabytes,
        }
    }
}

/// Delivers Deployments to two real members.
pub async fn run(flags: &Flags) -> Result<MissedTargets, LoadError> {
    let mut members = [
        Target::dedicated("north").await,
        Target::dedicated("south").await,
    ];
    let (each, took) = deliver(&mut members, flags.workloads, is_healthy).await?;
    let share = each.control_plane_ms / each.api_servers_ms;
    println!(
        "{} Deployments reach two real members in {took:.0?}, each:",
        flags.workloads
    );
    println!(
        "  control plane {:.1} ms, {:.0}% of the API servers' {:.1} ms; {:.1} reconciles, {:.1} writes of {:.0} kB",
        each.control_plane_ms,
        share * 1e2,
        each.api_servers_ms,
        each.reconciles,
        each.writes,
        each.written_kilobytes
    );
    println!(
        "  agent {:.1} ms, {:.1} kB",
        each.agent_ms, each.agent_kilobytes
    );
    for (name, value) in [
        ("seconds", took.as_secs_f64()),
        ("cpu_ms", each.control_plane_ms),
        ("megabytes", each.megabytes),
        ("agent_ms", each.agent_ms),
        ("reconciles", each.reconciles),
        ("writes", each.writes),
        ("written_kilobytes", each.written_kilobytes),
        ("store_megabytes", each.store_megabytes),
        ("agent_kilobytes", each.agent_kilobytes),
    ] {
        record_figure(name, value);
    }
    Ok(MissedTargets::new())
}

/// Delivers few and many Deployments to a simulated member.
pub async fn run_agent(flags: &AgentFlags) -> Result<MissedTargets, LoadError> {
    let measure = async |works: usize| {
        let (each, _) = deliver(
            &mut [Target::simulated("north", "eu-west-1").await],
            works,
            is_healthy,
        )
        .await?;
        println!(
            "{works} Works, each: agent {:.2} ms, {:.1} kB; control plane {:.2} ms",
            each.agent_ms, each.agent_kilobytes, each.control_plane_ms
        );
        Ok::<_, LoadError>(each)
    };
    let (few, many) = (
        measure(flags.works / 10).await?,
        measure(flags.works).await?,
    );
    let growth = many.agent_ms / few.agent_ms;
    record_figure("agent_growth", growth);
    println!("  a Work costs the agent {growth:.2} times as much in the larger run");
    Ok(missed([
        (
            "the agent's kB per Work",
            many.agent_kilobytes,
            KILOBYTES_TARGET,
        ),
        (
            "the growth of the agent's time per Work",
            growth,
            GROWTH_TARGET,
        ),
    ]))
}

fn missed<const N: usize>(figures: [(&str, f64, f64); N]) -> MissedTargets {
    let over = figures
        .into_iter()
        .filter(|(_, figure, target)| figure > target);
    over.map(|(what, figure, target)| format!("{what}: {figure:.2}, target {target}"))
        .collect()
}

/// Creates the Deployments one after the other, and waits until every member's report of each `is_done`. They have no replicas, so that
/// the members spend nothing on pods.
async fn deliver(
    members: &mut [Target],
    workloads: usize,
    is_done: fn(&Value) -> bool,
) -> Result<(Usage, Duration), LoadError> {
    let mut control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    let mut agents: Vec<_> = members
        .iter()
        .map(|member| Agent::join(&control_plane, member))
        .collect();
    for member in &*members {
        control_plane
            .wait_for_ready_status(&member.name, "True", TIMEOUT)
            .await;
    }
    let real = members.iter_mut().filter(|member| !member.is_simulated());
    let processes = Processes {
        control_plane: control_plane.process().pid(),
        agents: agents
            .iter_mut()
            .map(|agent| agent.process().pid())
            .collect(),
        api_servers: real
            .map(|member| member.kubernetes().api_server_pid())
            .collect(),
    };
    let mut connection = control_plane.admin_endpoint().connect().await?;
    objects::create_namespace(&mut connection).await?;
    let policy = objects::policy("all", &json!({}), &json!({}));
    objects::create(&mut connection, &objects::policies(), &policy).await?;
    wait_until_idle(&control_plane).await;

    let (before, started) = (
        Usage::read(&control_plane, &processes).await,
        Instant::now(),
    );
    for number in 0..workloads {
        let body = objects::deployment(&format!("web-{number}"), "small", 0);
        objects::create(&mut connection, &objects::deployments(), &body).await?;
    }
    let count_done = |binding: &Value| {
        let items = binding["status"]["aggregatedStatus"]
            .as_array()
            .into_iter()
            .flatten();
        items.filter(|item| is_done(item)).count()
    };
    // Polling all bindings would be a load of its own, so the last one comes first.
    let last = format!(
        "{}/web-{}-deployment",
        objects::bindings(),
        workloads.saturating_sub(1)
    );
    while started.elapsed() < TIMEOUT {
        tokio::time::sleep(Duration::from_millis(500)).await;
        if control_plane
            .object(&last)
            .await
            .is_ok_and(|binding| count_done(&binding) == members.len())
        {
            let (after, took) = (
                Usage::read(&control_plane, &processes).await,
                started.elapsed(),
            );
            let bindings = control_plane.object(&objects::bindings()).await?;
            if bindings["items"]
                .as_array()
                .into_iter()
                .flatten()
                .map(count_done)
                .sum::<usize>()
                == workloads * members.len()
            {
                let latency = until_in_members(&control_plane, members).await?;
                println!("  one more Deployment is in every member after {latency:.1} ms");
                record_figure("latency_ms", latency);
                return Ok((after.increase_for_each(&before, workloads), took));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
    Err(format!("some Works have no status after {TIMEOUT:?}").into())
}

fn is_healthy(item: &Value) -> bool {
    item["health"] == "Healthy"
}
