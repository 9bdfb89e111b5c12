//! Placement benchmarks: the round trip of one workload to a member, and a thousand workloads over a thousand clusters.

mod autoscalers;
mod checks;
mod cost;
mod delivery;
mod direct;
mod latency;
mod objects;
mod region;
mod scale;
mod simulation;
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
    /// Measure the time from creating a Deployment and its policy until it is in the member, and until its status is aggregated.
    Delivery(delivery::Flags),
    /// Measure the processor time, the reconciles and the writes for many Deployments that go to two real members.
    Cost(cost::Flags),
    /// Measure the time in which two real members take as many Deployments without a control plane.
    Direct(cost::Flags),
    /// Measure the failover from a region with a tenth of the clusters.
    Region(region::RegionFlags),
    /// Compare the time in which many Deployments reach two real members with that of a third as many.
    Burst(cost::Flags),
    /// Measure the agent's memory and processor time for each Work, with few and with many Works.
    Agent(cost::AgentFlags),
    /// Measure the initial placement of many workloads on many clusters, a small change during it, and a restart.
    Scale(scale::Flags),
    /// Measure a simulated loss of a region beside the initial placement, and what it delays.
    Simulation(scale::Flags),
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
        Benchmark::Delivery(flags) => delivery::run(&flags).await,
        Benchmark::Cost(flags) => cost::run(&flags).await,
        Benchmark::Direct(flags) => direct::run(&flags).await,
        Benchmark::Region(flags) => region::run(&flags).await,
        Benchmark::Burst(flags) => cost::run_burst(&flags).await,
        Benchmark::Agent(flags) => cost::run_agent(&flags).await,
        Benchmark::Scale(flags) => scale::run(&flags).await,
        Benchmark::Autoscalers(flags) => autoscalers::run(&flags).await,
        Benchmark::Checks(flags) => checks::run(&flags).await,
        Benchmark::Traffic(flags) => traffic::run(&flags).await,
        Benchmark::Simulation(flags) => simulation::run(&flags).await,
    };
    report_outcome("place-load", outcome)
}
