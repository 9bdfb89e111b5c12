//! Runs kubectl as a user would.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use tokio::{io::AsyncWriteExt, process::Command};

/// Timeout of one command.
const DEADLINE: Duration = Duration::from_mins(1);

/// kubectl with its own kubeconfig and cache.
#[derive(Clone, Debug)]
pub struct Kubectl {
    kubeconfig: PathBuf,
    home: PathBuf,
}

/// The exit code and output of a command.
#[derive(Clone, Debug)]
pub struct KubectlOutput {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Kubectl {
    /// Creates a runner that keeps its discovery cache in `home`.
    pub fn new(kubeconfig: &Path, home: &Path) -> Self {
        super::programs::require("kubectl");
        Self {
            kubeconfig: kubeconfig.into(),
            home: home.into(),
        }
    }

    /// Runs a command with `input` as its standard input. Panics on a timeout.
    pub async fn run_with(&self, arguments: &[&str], input: &str) -> KubectlOutput {
        let mut child = self
            .command(arguments)
            .stdin(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("failed to run kubectl: {error}"));
        if let Some(mut stdin) = child.stdin.take() {
            // kubectl may exit before it has read all input.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        let output = tokio::time::timeout(DEADLINE, child.wait_with_output())
            .await
            .unwrap_or_else(|_| {
                panic!(
                    "kubectl {}: timed out after {DEADLINE:?}",
                    arguments.join(" ")
                )
            })
            .unwrap_or_else(|error| panic!("kubectl {}: {error}", arguments.join(" ")));
        KubectlOutput {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    pub async fn run(&self, arguments: &[&str]) -> KubectlOutput {
        self.run_with(arguments, "").await
    }

    /// Runs a command and returns its standard output. Panics if it fails.
    pub async fn ok(&self, arguments: &[&str]) -> String {
        self.ok_with(arguments, "").await
    }

    pub async fn ok_with(&self, arguments: &[&str], input: &str) -> String {
        let printed = self.run_with(arguments, input).await;
        assert_eq!(
            printed.code,
            Some(0),
            "kubectl {}: {}",
            arguments.join(" "),
            printed.stderr
        );
        printed.stdout
    }

    /// Runs a command and returns its standard error. Panics if it succeeds.
    pub async fn fails(&self, arguments: &[&str]) -> String {
        let printed = self.run(arguments).await;
        assert_ne!(
            printed.code,
            Some(0),
            "kubectl {}: {}",
            arguments.join(" "),
            printed.stdout
        );
        printed.stderr
    }

    /// Builds a command with piped output that is killed on drop, for example for `get -w`.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command
            .arg("--kubeconfig")
            .arg(&self.kubeconfig)
            .args(arguments)
            .env("HOME", &self.home)
            .env_remove("KUBECONFIG")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }
}
