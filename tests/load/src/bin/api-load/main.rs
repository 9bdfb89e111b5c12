//! What the API server does in a second, over TLS and with its store on disk.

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
    targets::{Failed, Missed},
};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Puts one kind of request on a control plane that it starts itself, and reports rates, latencies and cost. Clients and
/// control plane share this machine. Exits with 1 when a request fails or a bar is missed.
#[derive(Parser)]
#[command(version, about)]
struct Flags {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Durable creates of ConfigMaps, and how many share an fsync.
    Create(create::Flags),
    /// Gets of single ConfigMaps among many, then lists of all of them.
    Read(read::Flags),
    /// Server-side applies of a Deployment: with nothing new, then each with another image.
    Apply(crowd::Flags),
    /// How late many watchers of one kind hear of many writes, and what a watcher costs.
    Watch(watch::Flags),
}

#[tokio::main]
async fn main() -> ExitCode {
    targets::conclude("api-load", run(Flags::parse().what).await)
}

async fn run(what: What) -> Result<Missed, Failed> {
    let control_plane = &mut ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    match what {
        What::Create(flags) => create::run(control_plane, &flags).await,
        What::Read(flags) => read::run(control_plane, &flags).await,
        What::Apply(flags) => apply::run(control_plane, flags).await,
        What::Watch(flags) => watch::run(control_plane, &flags).await,
    }
}
