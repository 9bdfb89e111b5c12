//! The cluster proxy, the `fleet` context and the login of people, on real members.

mod access;
mod bench;
mod faults;
mod fleet;
pub mod oidc;
mod streams;

use std::{path::PathBuf, process::Stdio};

use evenkeel_tests::harness::{ControlPlane, Kubectl, eventually, kubectl::KubectlOutput};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};

use crate::e2e::{
    ARRIVES,
    delivery::fixture::{APP, Fleet, SETTLE_TIMEOUT, deployment},
};

const PROXY: &str = "/apis/cluster.karmada.io/v1alpha1/clusters/m1/proxy";

/// A person with a kubeconfig from the `kubeconfig` command.
struct Person {
    kubectl: Kubectl,
    kubeconfig: PathBuf,
}

/// A kubectl that runs until it is dropped.
struct Running {
    child: tokio::process::Child,
    lines: Lines<BufReader<tokio::process::ChildStdout>>,
}

impl Person {
    fn new(control_plane: &ControlPlane, flags: &str) -> Self {
        let command = format!("kubeconfig {flags}");
        let text = control_plane.command(&command.split_whitespace().collect::<Vec<_>>());
        let kubeconfig = control_plane
            .folder
            .write(&format!("{}.kubeconfig", rand::random::<u32>()), &text);
        Self {
            kubectl: control_plane.kubectl_with(&kubeconfig),
            kubeconfig,
        }
    }

    async fn try_with(&self, arguments: &str, input: &str) -> KubectlOutput {
        self.kubectl
            .run_with(&arguments.split(' ').collect::<Vec<_>>(), input)
            .await
    }

    async fn ok(&self, arguments: &str) -> String {
        self.kubectl
            .ok(&arguments.split(' ').collect::<Vec<_>>())
            .await
    }

    /// Waits until a command prints a text, on either stream, and returns all that it prints.
    async fn sees(&self, arguments: &str, text: &str) -> String {
        eventually(
            &format!("{arguments} prints {text:?}"),
            ARRIVES,
            async || {
                let printed = self.try_with(arguments, "").await;
                let printed = printed.stdout + &printed.stderr;
                if printed.contains(text) {
                    Ok(printed)
                } else {
                    Err(printed)
                }
            },
        )
        .await
    }

    fn start(&self, arguments: &str) -> Running {
        let mut command = self
            .kubectl
            .command(&arguments.split(' ').collect::<Vec<_>>());
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        Running {
            lines: BufReader::new(child.stdout.take().unwrap()).lines(),
            child,
        }
    }
}

impl Running {
    /// Returns the next line that has all these words.
    async fn line_with(&mut self, words: &[&str]) -> String {
        loop {
            let line = tokio::time::timeout(SETTLE_TIMEOUT, self.lines.next_line()).await;
            let line = line
                .ok()
                .and_then(Result::ok)
                .flatten()
                .unwrap_or_else(|| panic!("no line has {words:?}"));
            if words.iter().all(|word| line.contains(word)) {
                return line;
            }
        }
    }

    async fn ends(mut self) -> bool {
        tokio::time::timeout(ARRIVES, self.child.wait())
            .await
            .expect("kubectl ends")
            .unwrap()
            .success()
    }
}

impl Fleet {
    fn person(&self, flags: &str) -> Person {
        Person::new(
            &self.control_plane,
            &format!(
                "--cluster=m1 --namespace={} {flags}",
                self.members[0].namespace
            ),
        )
    }

    /// Runs one pod of the Deployment `web` in each of these clusters.
    async fn run_web(&self, clusters: &str) {
        self.hub.apply(&deployment("replicas: 1,", APP)).await;
        self.apply_policy("apps/v1/Deployment apps/v1/StatefulSet", clusters, "", "")
            .await;
        self.hub.wait_for_available("web", 1).await;
    }
}

async fn wait_for_metric(control_plane: &ControlPlane, name: &str, expected: u32) {
    eventually(&format!("{name} is {expected}"), ARRIVES, async || {
        let found = control_plane.metric(name).await;
        ((found - f64::from(expected)).abs() < 0.5)
            .then_some(())
            .ok_or(found.to_string())
    })
    .await;
}
