//! The web UI. The scripts in `tests/ui` drive it in headless Chromium, and [`routes`] tests its server without a browser.

mod routes;
mod scenarios;

use std::{path::Path, process::Stdio, time::Duration};

use evenkeel_tests::harness::{ControlPlane, process::program, programs};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::Command,
};

use super::clients::installed_path;

const SCRIPT_TIMEOUT: Duration = Duration::from_secs(280);

/// Returns the command that runs a script of `tests/ui` against a control plane.
fn script(name: &str, control_plane: &ControlPlane) -> Command {
    programs::require("chromium");
    let mut command = Command::new("node");
    command
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("ui").join(name))
        .env("NODE_PATH", installed_path("ui/node_modules"))
        .env(
            "BIN_DIR",
            program("evenkeel-control-plane").parent().unwrap(),
        )
        .env("DATA_DIR", control_plane.data_dir());
    command
}

/// Runs a script. When it prints `do REQUEST`, it waits for a line, which it gets once `serve` has carried the request out.
async fn run(command: &mut Command, mut serve: impl AsyncFnMut(&str)) {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let (mut input, mut lines) = (
        child.stdin.take().unwrap(),
        BufReader::new(child.stdout.take().unwrap()).lines(),
    );
    let mut has_passed = false;
    while let Some(line) = tokio::time::timeout(SCRIPT_TIMEOUT, lines.next_line())
        .await
        .expect("the script goes on")
        .unwrap()
    {
        println!("{line}");
        has_passed = line == "passed";
        if let Some(request) = line.strip_prefix("do ") {
            serve(request).await;
            input.write_all(b"\n").await.unwrap();
        }
    }
    assert!(
        child.wait().await.unwrap().success() && has_passed,
        "the script failed"
    );
}
