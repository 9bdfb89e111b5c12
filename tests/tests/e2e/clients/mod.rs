//! Compatibility with third-party clients, which `tests/run.sh tools` installs in the target directory. A test is skipped
//! if its client is missing.

mod helm;
mod kube_rs;

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use evenkeel_tests::harness::Server;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    process::Command,
};

/// The timeout for all checks of one client.
const CHECK_TIMEOUT: Duration = Duration::from_mins(2);

/// Returns the path of `tests/clients`.
pub fn sources_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients")
}

/// Returns `target/clients/PATH`, a file that `tests/run.sh tools` installs.
pub fn installed_path(path: &str) -> PathBuf {
    let own = std::env::current_exe().expect("the test's own path");
    let mut candidates = own
        .ancestors()
        .map(|folder| folder.join("clients").join(path));
    let found = candidates.find(|found| found.exists());
    found.unwrap_or_else(|| evenkeel_tests::harness::programs::missing(path))
}

/// Runs a client's check program against a server. When the program prints `restart`, the control plane is killed and
/// restarted, and the program then gets a newline on stdin. Panics with the program's output if a check fails.
async fn run(mut server: Server, command: &mut Command) {
    let namespace = server.namespace().await;
    if server.own().is_some() {
        command.env("RESTART", "1");
    }
    let mut child = command
        .env("KUBECONFIG", server.kubeconfig())
        .env("NS", &namespace)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let (mut input, output, mut errors) = (
        child.stdin.take().expect("a pipe"),
        child.stdout.take().expect("a pipe"),
        child.stderr.take().expect("a pipe"),
    );
    let read_stdout = async {
        let mut printed = String::new();
        let mut lines = BufReader::new(output).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            if line == "restart"
                && let Some(control_plane) = server.own()
            {
                control_plane.restart().await;
                input.write_all(b"\n").await.expect("stdin is open");
            }
            printed.push_str(&line);
            printed.push('\n');
        }
        printed
    };
    let read_stderr = async {
        let mut text = String::new();
        let _ = errors.read_to_string(&mut text).await;
        text
    };
    let (printed, error_output) = tokio::time::timeout(CHECK_TIMEOUT, async {
        tokio::join!(read_stdout, read_stderr)
    })
    .await
    .unwrap_or_else(|_| panic!("{command:?}: not done within {CHECK_TIMEOUT:?}"));
    let status = child.wait().await.expect("an exit status");
    assert!(status.success(), "{status}\n{printed}{error_output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_python_client_works() {
    let python = installed_path("python/bin/python");
    let script = sources_dir().join("python/check.py");
    Box::pin(run(Server::start().await, Command::new(python).arg(script))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_javascript_client_works_and_its_informer_survives_a_restart() {
    let modules = installed_path("javascript/node_modules");
    // Node.js looks for modules next to the script.
    let server = Server::start().await;
    let script = server.folder().path().join("check.mjs");
    std::fs::copy(sources_dir().join("javascript/check.mjs"), &script).expect("a copy");
    std::os::unix::fs::symlink(modules, server.folder().path().join("node_modules"))
        .expect("a link");
    Box::pin(run(server, Command::new("node").arg(script))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn helm_installs_upgrades_and_rolls_back() {
    let helm = installed_path("helm/helm");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = helm
        .parent()
        .into_iter()
        .map(Path::to_owned)
        .chain(std::env::split_paths(&path));
    let path = std::env::join_paths(folders).expect("a path");
    let server = Server::start().await;
    let server = server
        .with_variable("PATH", path)
        .with_variable("CHART", sources_dir().join("chart"));
    server.run_cases(helm::CASES).await;
}
