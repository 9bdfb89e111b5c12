//! Installing, operating and upgrading a fleet as the manual describes it.

mod backup;
mod charts;
mod commands;
mod input;
mod joining;
mod monitoring;
mod upgrade;

use std::process::Output;

use evenkeel_tests::harness::{ControlPlane, process::program};
use tokio::process::Command;

/// Returns both streams of a command, as an error if it has failed.
fn printed(output: &Output) -> Result<String, String> {
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

/// Runs a subcommand as on another machine, with a kubeconfig. The arguments are separated by spaces.
pub async fn remote(control_plane: &ControlPlane, arguments: &str) -> Result<String, String> {
    let mut command = Command::new(program("evenkeel-control-plane"));
    command
        .args(arguments.split(' '))
        .env("EVENKEEL_KUBECONFIG", control_plane.admin_kubeconfig());
    let text = printed(&command.kill_on_drop(true).output().await.unwrap());
    text.map(|text| text.lines().map(fold_plan).collect::<Vec<_>>().join("\n") + "\n")
}

/// Turns a row of a drain's plan into `OBJECT: PLAN`, because the widths of its columns vary.
fn fold_plan(line: &str) -> String {
    let parts = line.split_once("   ").zip(line.rsplit_once("   would "));
    parts.map_or_else(
        || line.to_owned(),
        |((object, _), (_, plan))| format!("{object}: would {plan}"),
    )
}

#[track_caller]
pub fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}
