//! Simulates a member cluster or a cloud provider, for the demo and for manual testing.
//!
//! Both are in one binary, because linking another binary in a release build takes longer than the demo runs.

mod cloud;
mod member;

use std::process::ExitCode;

use clap::Parser;

/// Simulate a member cluster, or a cloud with the AKS, EKS and GKE APIs.
#[derive(Parser)]
#[command(version, about)]
enum Program {
    Member(member::Flags),
    Cloud(cloud::Flags),
}

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt()
        .with_env_filter(
            tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "warn".into()),
        )
        .with_writer(std::io::stderr)
        .init();
    let ended = match Program::parse() {
        Program::Member(flags) => member::run(flags).await,
        Program::Cloud(flags) => cloud::run(flags).await.map_err(Into::into),
    };
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("simulate: {error}");
            ExitCode::FAILURE
        }
    }
}
