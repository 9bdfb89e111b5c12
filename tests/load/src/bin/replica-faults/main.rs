//! Fault injection for three control plane replicas on a three-member etcd: measures the effect on clients and agents.

mod faults;
mod load;
mod soak;

use std::{process::ExitCode, time::Duration};

use clap::{Parser, ValueEnum as _};
use evenkeel_tests::harness::{
    Agent, ControlPlane, Ensemble, Folder, Target, Timings, fencing,
    fencing::{FencingRecorder, FencingReport},
};
use faults::Scenario;
use tokio::time::sleep;

use self::load::Load;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Runs fault scenarios one at a time and prints a table of their effects, or runs a soak test with random faults. Needs
/// root, etcd and etcdctl. Some scenarios also need strace or faketime.
#[derive(Parser)]
#[command(version, about)]
struct Flags {
    /// The scenarios to run. Defaults to all of them.
    #[arg(value_enum)]
    scenes: Vec<Scenario>,
    /// Duration of each fault.
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    lasts: Duration,
    /// Number of member clusters, each with an agent.
    #[arg(long, default_value_t = 6)]
    agents: usize,
    /// Run a soak test with random faults for this long instead. Memory and open files must not grow, no healthy cluster may
    /// turn Unknown, and all workloads must converge at the end. Ctrl-C ends the test early and still runs these checks.
    #[arg(long, value_parser = humantime::parse_duration, value_name = "DURATION", conflicts_with_all = ["scenes", "lasts"])]
    soak: Option<Duration>,
    /// Number of additional simulated agents without member clusters, in a soak test.
    #[arg(long, default_value_t = 500, requires = "soak")]
    fleet: usize,
}

/// Timeout for a cluster to join, and for the system to converge after faults.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_mins(2);
/// Observation time after a fault. It exceeds the grace period, so a cluster that turns Unknown because of the fault has done so.
const FAULT_OBSERVATION: Duration = Duration::from_secs(50);

#[tokio::main]
async fn main() -> ExitCode {
    let flags = Flags::parse();
    if let Some(lasts) = flags.soak {
        return if soak::run(lasts, flags.agents, flags.fleet).await {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        };
    }
    let scenes = match flags.scenes.as_slice() {
        [] => Scenario::value_variants(),
        some => some,
    };
    let clocks = Folder::new();
    let mut etcd = faults::ETCD_FLAGS.to_vec();
    if scenes.contains(&Scenario::LeadersPaused) {
        etcd.extend(fencing::request_log_flags());
    }
    let mut ensemble = Ensemble::start_with(Timings::DEFAULT, &etcd, |at| {
        let clock = scenes.contains(&Scenario::ClockStep);
        let clock = clock.then(|| faults::clock(clocks.path(), at));
        clock.map_or_else(Vec::new, |fake_clock| fake_clock.variables())
    })
    .await;
    ensemble.leader(CONVERGENCE_TIMEOUT).await;
    let _fleet = join(&ensemble, flags.agents).await;
    println!(
        "| fault | longest write gap | longest cached read gap | false Unknowns | acknowledged writes lost | acknowledged writes |"
    );
    println!("|---|---|---|---|---|---|");
    let mut is_good = true;
    for scenario in scenes {
        let before = count_unknown_events(&ensemble).await;
        let is_recorded = *scenario == Scenario::LeadersPaused;
        let record = is_recorded.then(|| FencingRecorder::start(&ensemble.etcd));
        let load = Load::start(&ensemble, is_recorded).await;
        sleep(Duration::from_secs(5)).await;
        scenario
            .run(&mut ensemble, clocks.path(), flags.lasts)
            .await;
        sleep(FAULT_OBSERVATION).await;
        ensemble.ready().await;
        let stats = load.stop(&ensemble).await;
        let false_unknowns = count_unknown_events(&ensemble).await - before;
        println!(
            "| {} | {:.1} s | {:.1} s | {false_unknowns} | {} | {} |",
            scenario.description(),
            stats.max_write_gap.as_secs_f64(),
            stats.max_read_gap.as_secs_f64(),
            stats.lost,
            stats.acknowledged
        );
        for odd in &stats.without_retry_after {
            eprintln!("error response without Retry-After: {odd}");
        }
        is_good &= false_unknowns == 0 && stats.lost == 0 && stats.without_retry_after.is_empty();
        if let Some(record) = record {
            is_good &= report_fencing(&record.end(&ensemble.etcd).await, &ensemble).await;
        }
    }
    if is_good {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Prints the result of the fencing check. Returns `false` if a stale leader's write or an unfenced write took effect.
async fn report_fencing(findings: &FencingReport, ensemble: &Ensemble) -> bool {
    let mut rejected = 0.0;
    for replica in &ensemble.replicas {
        rejected += replica.metric("evenkeel_store_late_writes_total").await;
    }
    let FencingReport {
        terms,
        fenced: led,
        stale: late,
        unfenced: free,
    } = findings;
    println!(
        "{terms} leader changes; {led} fenced writes, {rejected} stale writes rejected, {} stale writes committed",
        late.len()
    );
    for what in late {
        eprintln!("a stale leader's write was committed: {what}");
    }
    for what in free {
        eprintln!("a controller's write was not fenced: {what}");
    }
    late.is_empty() && free.is_empty()
}

/// Starts and joins member clusters whose agents are configured with all replicas.
async fn join(ensemble: &Ensemble, count: usize) -> Vec<(Target, Agent)> {
    let first = &ensemble.replicas[0];
    let servers: Vec<_> = ensemble
        .replicas
        .iter()
        .map(|replica| format!("https://{}", replica.address))
        .collect();
    let mut fleet = Vec::new();
    for number in 0..count {
        let target = Target::simulated(&format!("m{number}"), "eu-west-1").await;
        let mut flags = first.join_flags(&target.name);
        if let Some(at) = flags.iter().position(|flag| flag == "--server") {
            flags[at + 1] = servers.join(",");
        }
        let agent = Agent::start(&target.name, &flags, &target.kubeconfig, first, &[]);
        fleet.push((target, agent));
    }
    for (target, _) in &fleet {
        first
            .wait_for_ready_status(&target.name, "True", CONVERGENCE_TIMEOUT)
            .await;
    }
    fleet
}

/// Counts the `ClusterStatusUnknown` events so far.
async fn count_unknown_events(ensemble: &Ensemble) -> u64 {
    let replica: &ControlPlane = &ensemble.replicas[0];
    let events = replica.object("/api/v1/events").await;
    let events = events.unwrap_or_else(|why| panic!("failed to list events: {why}"));
    let count = |event: &serde_json::Value| event["count"].as_u64().unwrap_or(1).max(1);
    let unknown = events["items"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|event| event["reason"] == "ClusterStatusUnknown");
    unknown
        .inspect(|event| eprintln!("{} times: {}", count(event), event["message"]))
        .map(count)
        .sum()
}
