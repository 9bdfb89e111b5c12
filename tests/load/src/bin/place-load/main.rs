//! How long placement takes: one workload on its way to a member and back, and a thousand of them over a thousand clusters.

mod delivery;
mod objects;
mod scale;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use evenkeel_tests::targets::{Failed, Missed, conclude, hold};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Places workloads on a control plane that it starts itself, and reports latencies and cost. Members, agents and control
/// plane share this machine. Exits with 1 when a bar is missed.
#[derive(Parser)]
#[command(version, about)]
struct Flags {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// From the write of a Deployment and its policy to the object in the member, and its status back.
    Delivery(delivery::Flags),
    /// The first pass over many workloads and many clusters, and what the death of one cluster costs.
    Scale(scale::Flags),
}

#[tokio::main]
async fn main() -> ExitCode {
    let outcome = match Flags::parse().what {
        What::Delivery(flags) => delivery::run(&flags).await,
        What::Scale(flags) => scale::run(&flags).await,
    };
    conclude("place-load", outcome)
}
