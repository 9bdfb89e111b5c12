//! N agents over mutual TLS against one control plane or three, and what that costs.

mod generator;
mod report;
mod setup;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{Parser, Subcommand};
use evenkeel_tests::fleet::agent::{Profile, Stage};
use setup::Ground;
use tokio::time::{Instant, sleep, sleep_until};

use self::{
    generator::{Generator, Plan, most_agents},
    report::Report,
};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Puts a fleet of agents on a control plane, which it starts itself, and reports latencies and cost.
///
/// Each agent has a certificate and one HTTP/2 connection of its own, watches its Works and its Cluster, and renews
/// its lease every interval; a busy one writes 7 kB of status as often. Exits with 1 when a bar is missed.
#[derive(Parser)]
#[command(version, about, args_conflicts_with_subcommands = true)]
struct Flags {
    /// How many agents.
    #[arg(long, default_value_t = 1000)]
    agents: usize,
    /// What they do.
    #[arg(long, value_enum, default_value_t = Profile::Quiet)]
    profile: Profile,
    /// Between two renewals of one agent.
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    interval: Duration,
    /// Time over which the agents start.
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    ramp: Duration,
    /// Time that counts, after the ramp and a grace period of settling.
    #[arg(long, default_value = "2m", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Three control planes on three members of etcd, each on a machine of its own, instead of one with its own store. Agents
    /// spread over them. Needs root, etcd and etcdctl.
    #[arg(long)]
    replicas: bool,
    /// Then kill -9 the control plane, start it again, and see for a minute who is missed. Of several it is the one that leads,
    /// which stays away for 30 s.
    #[arg(long)]
    restart: bool,
    /// The bar for the 99th percentile of renewals and status writes; by default 100ms quiet and 250ms busy.
    #[arg(long, value_parser = humantime::parse_duration)]
    p99: Option<Duration>,
    /// Write the report as JSON, too.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// A process of the generator.
    #[command(hide = true)]
    Part { part: usize, parts: usize },
}

/// Whoever is to be called Unknown for a restart is by then.
const AFTERWARDS: Duration = Duration::from_mins(1);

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

/// Of several control planes two have to do for all agents.
fn affordable(flags: &Flags) -> usize {
    let most = if flags.replicas { 2 } else { 1 } * most_agents();
    if flags.agents > most {
        eprintln!(
            "fleet-load: an agent is a file of its control plane, and a process has no more here: {most} agents instead of {}",
            flags.agents,
        );
    }
    flags.agents.min(most)
}

async fn run(flags: &Flags) -> Option<Report> {
    let agents = affordable(flags);
    let mut ground = Ground::start(flags.replicas).await;
    let start = Instant::now();
    let mut generator = Generator::start(&Plan {
        servers: ground
            .replicas
            .iter()
            .map(|replica| replica.address)
            .collect(),
        data_dir: ground.replicas[0].data_dir(),
        agents,
        profile: flags.profile,
        interval: flags.interval,
        ramp: flags.ramp,
    });
    sleep_until(start + flags.ramp + flags.interval * 2).await;

    let meter = ground.meter().await;
    generator.turn(Stage::Measure);
    sleep(flags.duration).await;
    let (cost, own) = (ground.read(&meter).await, generator.cost());
    let back = if flags.restart {
        generator.turn(Stage::Trouble);
        let end = Instant::now() + AFTERWARDS;
        let back = ground.restart().await;
        sleep_until(end).await;
        Some(back)
    } else {
        None
    };
    let judged_unknown = ground.silenced().await;
    let seen = generator.end();
    let mut report = Report::new(agents, flags.profile, flags.interval, flags.duration, seen);
    report.control_planes = cost.control_planes;
    report.etcd = cost.etcd;
    report.writes_per_second = cost.writes_per_second;
    report.generator = own;
    report.not_ready = ground.not_ready().await;
    report.judged_unknown = judged_unknown;
    report.restarted_seconds = back.map(|back| back.as_secs_f64());
    report.judge(flags.p99);
    Some(report)
}
