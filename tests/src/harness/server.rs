//! The API server for client compatibility tests: the test's own control plane, or the kube-apiserver that
//! `EVENKEEL_TEST_KUBECONFIG` names. Expectations must hold on both.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use futures::StreamExt;
use serde_json::json;
use tokio::process::Command;

use super::{
    ControlPlane, Folder, Kubectl, control_plane::client_of, eventually,
    target::KUBECONFIG_VARIABLE, transcript,
};
use crate::real::{Cleanup, objects::Objects};

/// Timeout of one script step.
const STEP_TIMEOUT: Duration = Duration::from_mins(1);
/// The number of scripts that run concurrently.
const CONCURRENCY: usize = 4;

/// The API servers that a case applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum On {
    /// Every API server.
    Any,
    /// Only Evenkeel, because a real cluster serves more kinds or runs more controllers.
    Evenkeel,
}

/// A named script in the [`transcript`] format. It runs in its own folder and namespace.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    pub name: &'static str,
    pub on: On,
    pub script: &'static str,
}

/// The API server under test.
pub struct Server {
    own: Option<ControlPlane>,
    cleanup: Option<Cleanup>,
    kubeconfig: PathBuf,
    folder: Folder,
    variables: Vec<(&'static str, OsString)>,
}

impl Server {
    /// Uses the cluster that `EVENKEEL_TEST_KUBECONFIG` names, or else starts a control plane.
    pub async fn start() -> Self {
        let folder = Folder::new();
        if let Some(path) = std::env::var_os(KUBECONFIG_VARIABLE).map(PathBuf::from) {
            return Self {
                own: None,
                cleanup: Some(Cleanup::new(&path)),
                kubeconfig: path,
                folder,
                variables: Vec::new(),
            };
        }
        let own = ControlPlane::start().await;
        Self {
            kubeconfig: own.admin_kubeconfig(),
            own: Some(own),
            cleanup: None,
            folder,
            variables: Vec::new(),
        }
    }

    /// Sets an environment variable for the scripts.
    #[must_use]
    pub fn with_variable(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    /// Returns the control plane, or `None` if the server is a real cluster.
    pub fn own(&mut self) -> Option<&mut ControlPlane> {
        self.own.as_mut()
    }

    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// Returns the test's temporary folder.
    pub fn folder(&self) -> &Folder {
        &self.folder
    }

    /// Returns a kube client with the administrator's credentials.
    pub async fn client(&self) -> kube::Client {
        client_of(&self.kubeconfig).await
    }

    /// Creates a namespace that accepts pods, and returns its name. It is deleted at the end of the test.
    pub async fn namespace(&self) -> String {
        let name = format!("test-{:08x}", rand::random::<u32>());
        let objects = Objects(self.client().await);
        let namespace =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        objects
            .create("/api/v1/namespaces", &namespace)
            .await
            .unwrap_or_else(|error| panic!("{error}"));
        if let Some(cleanup) = &self.cleanup {
            cleanup.add(&format!("/api/v1/namespaces/{name}"));
            let account = format!("/api/v1/namespaces/{name}/serviceaccounts/default");
            eventually(
                "the namespace has its default service account",
                STEP_TIMEOUT,
                async || match objects.get(&account).await {
                    Ok(Some(_)) => Ok(()),
                    Ok(None) => Err("not yet".to_owned()),
                    Err(error) => Err(error.to_string()),
                },
            )
            .await;
        }
        name
    }

    pub fn kubectl(&self) -> Kubectl {
        Kubectl::new(&self.kubeconfig, self.folder.path())
    }

    /// Runs a table of kubectl scripts concurrently. Panics with a report of every failed case.
    pub async fn run_cases(&self, cases: &[Case]) {
        let failed = futures::stream::iter(cases)
            .map(|case| self.case(case))
            .buffer_unordered(CONCURRENCY)
            .filter_map(|failed| async { failed })
            .collect::<Vec<_>>()
            .await;
        assert!(failed.is_empty(), "\n{}", failed.join("\n"));
    }

    /// Runs one case, and returns a report if it fails.
    async fn case(&self, case: &Case) -> Option<String> {
        if self.own.is_none() && case.on == On::Evenkeel {
            return None;
        }
        let namespace = self.namespace().await;
        let folder = self.folder.path().join(&namespace);
        std::fs::create_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", case.name));
        let kubeconfig = folder.join(".kubeconfig");
        self.write_kubeconfig(&kubeconfig, &namespace);
        let mut failed = Vec::new();
        for step in transcript::steps(case.script) {
            let (code, text) = self.run(&step.command, &folder, &namespace).await;
            // The scripts also run against kube-apiserver, where such kinds are no templates.
            let lines = text
                .split_inclusive('\n')
                .filter(|line| !line.contains("is a template for member clusters"));
            let text: String = lines.collect();
            let expected = step
                .output
                .iter()
                .map(|line| line.replace("$NS", &namespace))
                .collect::<Vec<_>>();
            if code != Some(step.code) || !transcript::matches(&expected, &text) {
                failed.push(format!(
                    "    $ {}\n--- expected: {}\n{}\n--- actual: {}\n{}\n",
                    step.command,
                    step.code,
                    expected.join("\n"),
                    code.map_or("killed by a signal".into(), |code| code.to_string()),
                    text.trim_end(),
                ));
            }
        }
        (!failed.is_empty()).then(|| format!("=== {}\n{}", case.name, failed.concat()))
    }

    /// Writes a copy of the kubeconfig whose contexts use `namespace`.
    fn write_kubeconfig(&self, path: &Path, namespace: &str) {
        let write = || -> Result<(), Box<dyn std::error::Error>> {
            let mut config = kube::config::Kubeconfig::read_from(&self.kubeconfig)?;
            for context in &mut config.contexts {
                if let Some(context) = &mut context.context {
                    context.namespace = Some(namespace.to_owned());
                }
            }
            Ok(std::fs::write(path, serde_json::to_vec(&config)?)?)
        };
        write().unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }

    /// Runs one command, and returns its exit code and its combined output.
    async fn run(&self, command: &str, folder: &Path, namespace: &str) -> (Option<i32>, String) {
        let run = async {
            let path = folder.join(".printed");
            let output = std::fs::File::create(&path)?;
            let status = Command::new("bash")
                .args(["-c", command])
                .current_dir(folder)
                .env("KUBECONFIG", folder.join(".kubeconfig"))
                .env("HOME", self.folder.path())
                .env("NS", namespace)
                .envs(self.variables.iter().map(|(name, value)| (name, value)))
                .stdin(Stdio::null())
                .stdout(output.try_clone()?)
                .stderr(output)
                .kill_on_drop(true)
                .status()
                .await?;
            let printed = std::fs::read(&path)?;
            Ok::<_, std::io::Error>((
                status.code(),
                String::from_utf8_lossy(&printed).into_owned(),
            ))
        };
        tokio::time::timeout(STEP_TIMEOUT, run)
            .await
            .unwrap_or_else(|_| panic!("{command}: timed out after {STEP_TIMEOUT:?}"))
            .unwrap_or_else(|error| panic!("{command}: {error}"))
    }
}
