//! What a control plane is surrounded by, for the demo and for trying things: a member cluster, or a cloud.
//!
//! It is one program because each one more is linked anew when a release is built, which takes longer than the demo.

mod cloud;
mod member;

use std::process::ExitCode;

use clap::Parser;

/// A simulated member cluster, or a cloud with AKS, EKS and GKE in it.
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
