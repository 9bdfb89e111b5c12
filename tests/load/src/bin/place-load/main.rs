//! Placement benchmarks: many workloads to real members, and over a thousand clusters.

mod autoscalers;
mod checks;
mod cost;
mod direct;
mod latency;
mod objects;
mod region;
mod scale;
mod traffic;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use evenkeel_tests::targets::{LoadError, MissedTargets, check_target, report_outcome};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Starts a control plane, places workloads, and reports latencies and resource usage. The members, the agents and the
/// control plane share this machine. Exits with 1 if a target is missed.
#[derive(Parser)]
#[command(version, about)]
struct Flags {
    #[command(subcommand)]
    what: Benchmark,
}

#[derive(Subcommand)]
enum Benchmark {
    /// Measure the processor time, the reconciles and the writes for many Deployments that go to two real members.
    Cost(cost::Flags),
    /// Measure the time in which two real members take as many Deployments without a control plane.
    Direct(cost::Flags),
    /// Measure the failover from a region with a tenth of the clusters.
    Region(region::RegionFlags),
    /// Measure the agent's memory and processor time for each Work, with few and with many Works.
    Agent(cost::AgentFlags),
    /// Measure the initial placement of many workloads on many clusters, a small change during it, and a restart.
    Scale(scale::Flags),
    /// Measure the processor time and the writes of a FederatedHPA for each workload, with steady metrics.
    Autoscalers(scale::Flags),
    /// Measure the processor time of a metric check for each workload, and what it does to heartbeats. It needs --statuses.
    Checks(scale::Flags),
    /// Measure GlobalEndpoints at rest, and after the loss of a region. It needs --statuses, 30 clusters and BIND.
    Traffic(traffic::TrafficFlags),
}

#[tokio::main]
async fn main() -> ExitCode {
    let outcome = match Flags::parse().what {
        Benchmark::Cost(flags) => cost::run(&flags).await,
        Benchmark::Direct(flags) => direct::run(&flags).await,
        Benchmark::Region(flags) => region::run(&flags).await,
        Benchmark::Agent(flags) => cost::run_agent(&flags).await,
        Benchmark::Scale(flags) => scale::run(&flags).await,
        Benchmark::Autoscalers(flags) => autoscalers::run(&flags).await,
        Benchmark::Checks(flags) => checks::run(&flags).await,
        Benchmark::Traffic(flags) => traffic::run(&flags).await,
    };
    report_outcome("place-load", outcome)
}
