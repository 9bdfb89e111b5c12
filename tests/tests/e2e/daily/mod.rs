//! The daily questions, asked with `kubectl evenkeel`: what is wrong, what runs where, why, and what changed.

mod changes;
mod forms;
mod incident;
mod pods;
mod problems;
mod stops;

use std::path::{Path, PathBuf};

use evenkeel_tests::harness::{eventually, kubectl::KubectlOutput, process::program};
use serde_json::Value;

use super::delivery::fixture::{Fleet, SETTLE_TIMEOUT};

/// The exit code of a command that has found what it looks for.
const FOUND: Option<i32> = Some(3);

/// A user with a kubeconfig and the kubectl plugin.
struct Person {
    kubeconfig: PathBuf,
    plugins: PathBuf,
    namespace: String,
}

impl Person {
    fn with_kubeconfig(fleet: &Fleet, kubeconfig: &Path) -> Self {
        let plugins = fleet.control_plane.folder.path().join("plugins");
        if !plugins.exists() {
            std::fs::create_dir(&plugins).unwrap();
            std::os::unix::fs::symlink(
                program("evenkeel-control-plane"),
                plugins.join("kubectl-evenkeel"),
            )
            .unwrap();
        }
        Self {
            kubeconfig: kubeconfig.to_owned(),
            plugins,
            namespace: fleet.members[0].namespace.clone(),
        }
    }

    fn admin(fleet: &Fleet) -> Self {
        Self::with_kubeconfig(fleet, &fleet.control_plane.admin_kubeconfig())
    }

    fn named(fleet: &Fleet, name: &str) -> Self {
        let text = fleet.control_plane.command(&["kubeconfig", "--user", name]);
        Self::with_kubeconfig(fleet, &fleet.control_plane.folder.write(name, &text))
    }

    /// Runs `kubectl evenkeel`. The arguments are separated by spaces.
    async fn ask(&self, arguments: &str) -> KubectlOutput {
        let path = format!(
            "{}:{}",
            self.plugins.display(),
            std::env::var("PATH").unwrap()
        );
        let output = tokio::process::Command::new("kubectl")
            .arg("evenkeel")
            .args(arguments.replace("$NS", &self.namespace).split(' '))
            .env("PATH", path)
            .env("KUBECONFIG", &self.kubeconfig)
            .stdin(std::process::Stdio::null())
            .output()
            .await
            .unwrap();
        KubectlOutput {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    async fn json(&self, arguments: &str) -> Value {
        let printed = self.ask(&format!("{arguments} -o json")).await;
        serde_json::from_str(&printed.stdout).unwrap_or_else(|_| panic!("{arguments}: {printed:?}"))
    }

    /// Runs a command until it prints all of these texts.
    async fn sees(&self, arguments: &str, texts: &[&str]) -> KubectlOutput {
        self.asks_until(arguments, &format!("prints {texts:?}"), |printed| {
            texts.iter().all(|text| printed.stdout.contains(text))
        })
        .await
    }

    /// Runs a command until it exits with [`FOUND`].
    async fn finds(&self, arguments: &str) -> KubectlOutput {
        self.asks_until(arguments, "exits with 3", |printed| printed.code == FOUND)
            .await
    }

    async fn asks_until(
        &self,
        arguments: &str,
        what: &str,
        is_done: impl Fn(&KubectlOutput) -> bool,
    ) -> KubectlOutput {
        eventually(&format!("{arguments} {what}"), SETTLE_TIMEOUT, async || {
            let printed = self.ask(arguments).await;
            if is_done(&printed) {
                return Ok(printed);
            }
            tokio::time::sleep(std::time::Duration::from_millis(300)).await;
            Err(format!("{}{}", printed.stdout, printed.stderr))
        })
        .await
    }
}
