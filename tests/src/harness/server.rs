//! The API server that clients are tried against: a control plane of the test's own, or the real one that
//! `EVENKEEL_TEST_KUBECONFIG` names. What is expected must hold on both.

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
    ControlPlane, Folder, Kubectl, control_plane::client_of, eventually, target::REAL, transcript,
};
use crate::real::{Cleanup, objects::Objects};

/// No step of a script takes longer.
const STEP: Duration = Duration::from_mins(1);
/// Scripts that run at once.
const AT_ONCE: usize = 4;

/// Where a case holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum On {
    /// Every API server.
    Any,
    /// Ours alone: the real one serves or runs more.
    Ours,
}

/// One row of a table: a name, and a script as [`transcript`] reads it. It runs in a folder and a namespace of its own.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    pub name: &'static str,
    pub on: On,
    pub script: &'static str,
}

/// An API server.
pub struct Server {
    own: Option<ControlPlane>,
    cleanup: Option<Cleanup>,
    kubeconfig: PathBuf,
    folder: Folder,
    variables: Vec<(&'static str, OsString)>,
}

impl Server {
    /// The real one, if one is named, or else a control plane.
    pub async fn start() -> Self {
        let folder = Folder::new();
        if let Some(path) = std::env::var_os(REAL).map(PathBuf::from) {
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

    /// Sets a variable that scripts see.
    #[must_use]
    pub fn with_variable(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    /// The control plane, where it is one.
    pub fn own(&mut self) -> Option<&mut ControlPlane> {
        self.own.as_mut()
    }

    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// A folder of the test's own.
    pub fn folder(&self) -> &Folder {
        &self.folder
    }

    /// A client of the administrator.
    pub async fn client(&self) -> kube::Client {
        client_of(&self.kubeconfig).await
    }

    /// A new namespace, ready for pods. It ends with the test.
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
                "the namespace has its account",
                STEP,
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

    /// Runs a table of scripts with kubectl, several at once. Panics with every case that did not go as expected.
    pub async fn tell(&self, cases: &[Case]) {
        let failed = futures::stream::iter(cases)
            .map(|case| self.case(case))
            .buffer_unordered(AT_ONCE)
            .filter_map(|failed| async { failed })
            .collect::<Vec<_>>()
            .await;
        assert!(failed.is_empty(), "\n{}", failed.join("\n"));
    }

    /// What went otherwise in a case.
    async fn case(&self, case: &Case) -> Option<String> {
        if self.own.is_none() && case.on == On::Ours {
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
            let expected = step
                .prints
                .iter()
                .map(|line| line.replace("$NS", &namespace))
                .collect::<Vec<_>>();
            if code != Some(step.code) || !transcript::matches(&expected, &text) {
                failed.push(format!(
                    "    $ {}\n--- expected: {}\n{}\n--- it was: {}\n{}\n",
                    step.command,
                    step.code,
                    expected.join("\n"),
                    code.map_or("ended by a signal".into(), |code| code.to_string()),
                    text.trim_end(),
                ));
            }
        }
        (!failed.is_empty()).then(|| format!("=== {}\n{}", case.name, failed.concat()))
    }

    /// The kubeconfig with this namespace in its current context.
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

    /// Runs one command and gives its exit code and all that it printed.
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
        tokio::time::timeout(STEP, run)
            .await
            .unwrap_or_else(|_| panic!("{command}: not done within {STEP:?}"))
            .unwrap_or_else(|error| panic!("{command}: {error}"))
    }
}
