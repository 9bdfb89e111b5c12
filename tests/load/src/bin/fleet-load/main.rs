//! Fleet benchmark: N simulated agents over mutual TLS against one or three control plane replicas.

mod generator;
mod report;
mod setup;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{Parser, Subcommand};
use evenkeel_tests::fleet::agent::{Profile, Stage};
use setup::Setup;
use tokio::time::{Instant, sleep, sleep_until};

use self::{
    generator::{Generator, Plan, max_agents_per_process},
    report::Report,
};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Starts a control plane, connects a fleet of simulated agents to it, and reports latencies and resource usage.
///
/// Each agent has its own certificate and HTTP/2 connection, watches its Works and its Cluster, and renews its lease
/// every interval. A busy agent also writes its changed status every interval. Exits with 1 if a target is missed.
#[derive(Parser)]
#[command(version, about, args_conflicts_with_subcommands = true)]
struct Flags {
    /// Number of agents.
    #[arg(long, default_value_t = 1000)]
    agents: usize,
    /// The requests that each agent sends.
    #[arg(long, value_enum, default_value_t = Profile::Quiet)]
    profile: Profile,
    /// Interval between the lease renewals of one agent.
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    interval: Duration,
    /// Time over which the agents start.
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    ramp: Duration,
    /// Duration of the measurement, which starts two intervals after the ramp.
    #[arg(long, default_value = "2m", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Run three control plane replicas on a three-member etcd, each in its own network namespace, instead of one with the
    /// embedded store. Agents spread over the replicas. Needs root, etcd and etcdctl.
    #[arg(long)]
    replicas: bool,
    /// After the measurement, kill the control plane with SIGKILL, restart it, and check for a minute that no cluster turns
    /// Unknown. With --replicas, the leader is killed and stays down for 30 s.
    #[arg(long)]
    restart: bool,
    /// Target for the p99 latency of lease renewals and status writes. Defaults to 100ms (quiet) or 250ms (busy).
    #[arg(long, value_parser = humantime::parse_duration)]
    p99: Option<Duration>,
    /// Also write the report to this file as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Run one worker process of the load generator.
    #[command(hide = true)]
    Part { part: usize, parts: usize },
}

/// Observation time after the kill. A cluster that turns Unknown because of the restart does so within this time.
const RESTART_OBSERVATION: Duration = Duration::from_mins(1);

#[tokio::main]
async fn main() -> ExitCode {
    let flags = Flags::parse();
    if let Some(Command::Part { part, parts }) = flags.command {
        generator::part(part, parts).await;
        return ExitCode::SUCCESS;
    }
    let Some(report) = run(&flags).await else {
        return ExitCode::FAILURE;
    };
    print!("{report}");
    report.record_figures();
    if let Some(path) = &flags.json {
        let text = serde_json::to_string_pretty(&report).unwrap_or_default();
        if let Err(error) = std::fs::write(path, text + "\n") {
            eprintln!("fleet-load: {}: {error}", path.display());
            return ExitCode::FAILURE;
        }
    }
    if report.missed.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Caps the number of agents at the open file limit. With replicas, two of them must be able to serve all agents.
fn cap_agents(flags: &Flags) -> usize {
    let max_agents = if flags.replicas { 2 } else { 1 } * max_agents_per_process();
    if flags.agents > max_agents {
        eprintln!(
            "fleet-load: the open file limit (ulimit -n) allows only {max_agents} agents instead of {}",
            flags.agents,
        );
    }
    flags.agents.min(max_agents)
}

async fn run(flags: &Flags) -> Option<Report> {
    let agents = cap_agents(flags);
    let mut setup = Setup::start(flags.replicas).await;
    let start = Instant::now();
    let mut generator = Generator::start(&Plan {
        servers: setup
            .replicas
            .iter()
            .map(|replica| replica.address)
            .collect(),
        data_dir: setup.replicas[0].data_dir(),
        agents,
        profile: flags.profile,
        interval: flags.interval,
        ramp: flags.ramp,
    });
    sleep_until(start + flags.ramp + flags.interval * 2).await;

    let meter = setup.meter().await;
    generator.set_stage(Stage::Measure);
    sleep(flags.duration).await;
    let (cost, own) = (setup.read(&meter).await, generator.cost());
    let restart_time = if flags.restart {
        generator.set_stage(Stage::Trouble);
        let end = Instant::now() + RESTART_OBSERVATION;
        let restart_time = setup.restart().await;
        sleep_until(end).await;
        Some(restart_time)
    } else {
        None
    };
    let judged_unknown = setup.unknown_transitions().await;
    let stats = generator.end();
    let mut report = Report::new(agents, flags.profile, flags.interval, flags.duration, stats);
    report.control_planes = cost.control_planes;
    report.etcd = cost.etcd;
    report.writes_per_second = cost.writes_per_second;
    report.generator = own;
    report.not_ready = setup.not_ready().await;
    report.judged_unknown = judged_unknown;
    report.restarted_seconds = restart_time.map(|restart_time| restart_time.as_secs_f64());
    report.check_targets(flags.p99);
    Some(report)
}
