//! API server throughput and latency benchmark, over TLS and with the store on disk.

mod apply;
mod create;
mod crowd;
mod read;
mod watch;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use evenkeel_tests::{
    harness::{ControlPlane, Timings},
    targets,
    targets::{LoadError, MissedTargets},
};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Starts a control plane, loads it with one type of request, and reports rates, latencies and resource usage. The clients
/// and the control plane share this machine. Exits with 1 if a request fails or a target is missed.
#[derive(Parser)]
#[command(version, about)]
struct Flags {
    #[command(subcommand)]
    what: Benchmark,
}

#[derive(Subcommand)]
enum Benchmark {
    /// Measure durable ConfigMap creates, and the number of creates per fsync.
    Create(create::Flags),
    /// Measure gets of single ConfigMaps among many, then lists of all of them.
    Read(read::Flags),
    /// Measure server-side applies of a Deployment: first without a change, then with a changed image each time.
    Apply(crowd::Flags),
    /// Measure watch event latency with many watchers and writes of one kind, and the memory per watcher.
    Watch(watch::Flags),
}

#[tokio::main]
async fn main() -> ExitCode {
    targets::report_outcome("api-load", run(Flags::parse().what).await)
}

async fn run(benchmark: Benchmark) -> Result<MissedTargets, LoadError> {
    let control_plane = &mut ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    match benchmark {
        Benchmark::Create(flags) => create::run(control_plane, &flags).await,
        Benchmark::Read(flags) => read::run(control_plane, &flags).await,
        Benchmark::Apply(flags) => apply::run(control_plane, flags).await,
        Benchmark::Watch(flags) => watch::run(control_plane, &flags).await,
    }
}
