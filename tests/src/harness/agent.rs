//! Runs an agent process.

use std::{path::Path, process::Command, time::Duration};

use super::{
    ControlPlane, Folder, ServiceAccount, Target, ThinLink, eventually, free_port,
    process::{Process, program},
};
use crate::ca::Identity;

const PROGRAM: &str = "evenkeel-agent";

/// A running agent.
pub struct Agent {
    // Field order matters: the process must drop before its folder, because a failing test prints its log.
    process: Process,
    pub cluster: String,
    pub folder: Folder,
    pub health: u16,
    flags: Vec<String>,
    variables: Vec<(String, String)>,
    /// The service account of an agent that runs as in a pod. Other agents use a kubeconfig.
    account: Option<ServiceAccount>,
}

impl Agent {
    /// Starts an agent for `target` with a new bootstrap token.
    pub fn join(control_plane: &ControlPlane, target: &Target) -> Self {
        Self::join_with(control_plane, target, &[])
    }

    pub fn join_with(control_plane: &ControlPlane, target: &Target, extra: &[&str]) -> Self {
        Self::start(
            &target.name,
            &control_plane.join_flags(&target.name),
            &target.kubeconfig,
            control_plane,
            extra,
        )
    }

    /// Joins through a proxy.
    pub fn join_through(link: &ThinLink, control_plane: &ControlPlane, target: &Target) -> Self {
        let server = format!("https://{}", link.address);
        let join =
            control_plane.join_flags_with(&["--cluster-name", &target.name, "--server", &server]);
        Self::start(&target.name, &join, &target.kubeconfig, control_plane, &[])
    }

    /// Joins with the agent of `EVENKEEL_PREVIOUS_BIN_DIR`. A restart runs this build.
    pub fn join_previous(control_plane: &ControlPlane, target: &Target) -> Self {
        let folder = std::env::var_os("EVENKEEL_PREVIOUS_BIN_DIR")
            .expect("EVENKEEL_PREVIOUS_BIN_DIR is set");
        // By default, the command names the replica that leads.
        let server = format!("https://{}", control_plane.address);
        let join =
            control_plane.join_flags_with(&["--cluster-name", &target.name, "--server", &server]);
        Self::launch(
            &Path::new(&folder).join(PROGRAM),
            Vec::new(),
            &target.name,
            &join,
            &target.kubeconfig,
            control_plane,
            &[],
        )
    }

    /// Joins like [`Agent::join`], with additional environment variables.
    pub fn join_with_env(
        variables: Vec<(String, String)>,
        control_plane: &ControlPlane,
        target: &Target,
    ) -> Self {
        Self::launch(
            &program(PROGRAM),
            variables,
            &target.name,
            &control_plane.join_flags(&target.name),
            &target.kubeconfig,
            control_plane,
            &[],
        )
    }

    /// Starts an agent with the `join` flags that `token create` prints.
    pub fn start(
        cluster: &str,
        join: &[String],
        kubeconfig: &Path,
        control_plane: &ControlPlane,
        extra: &[&str],
    ) -> Self {
        Self::launch(
            &program(PROGRAM),
            Vec::new(),
            cluster,
            join,
            kubeconfig,
            control_plane,
            extra,
        )
    }

    fn launch(
        program: &Path,
        variables: Vec<(String, String)>,
        cluster: &str,
        join: &[String],
        kubeconfig: &Path,
        control_plane: &ControlPlane,
        extra: &[&str],
    ) -> Self {
        let folder = Folder::new();
        let health = free_port();
        let mut flags = join.to_vec();
        if !flags.iter().any(|flag| flag.starts_with("--cluster-name")) {
            flags.extend(["--cluster-name".into(), cluster.into()]);
        }
        flags.push(format!("--kubeconfig={}", kubeconfig.display()));
        flags.push(format!(
            "--identity-dir={}",
            folder.path().join("identity").display()
        ));
        flags.push(format!("--health-bind=127.0.0.1:{health}"));
        flags.extend(control_plane.timings.agent_flags());
        flags.extend(extra.iter().map(ToString::to_string));
        Self::run(program, cluster, folder, health, flags, variables, None)
    }

    /// Starts an agent as if in a pod of the member, with its container's arguments. The token file and the health address in
    /// these arguments are replaced.
    pub fn start_in_pod(
        cluster: &str,
        pod: &str,
        arguments: &[String],
        token: &str,
        account: ServiceAccount,
        control_plane: &ControlPlane,
    ) -> Self {
        let folder = Folder::new();
        let health = free_port();
        let token = folder.write("token", token);
        let mut flags = arguments.to_vec();
        flags.retain(|flag| {
            !flag.starts_with("--token-file=") && !flag.starts_with("--health-bind=")
        });
        assert_eq!(flags.len() + 2, arguments.len(), "{arguments:?}");
        flags.push(format!("--token-file={}", token.display()));
        flags.push(format!("--health-bind=127.0.0.1:{health}"));
        flags.push(format!("--state-dir={}", folder.path().display()));
        flags.push("--log-level=info,evenkeel_agent=debug,evenkeel_member=debug".to_owned());
        flags.extend(control_plane.timings.agent_flags());
        Self::run(
            &program(PROGRAM),
            cluster,
            folder,
            health,
            flags,
            vec![("HOSTNAME".to_owned(), pod.to_owned())],
            Some(account),
        )
    }

    fn run(
        program: &Path,
        cluster: &str,
        folder: Folder,
        health: u16,
        flags: Vec<String>,
        variables: Vec<(String, String)>,
        account: Option<ServiceAccount>,
    ) -> Self {
        let process = spawn(
            program,
            cluster,
            &folder,
            &flags,
            &variables,
            account.as_ref(),
        );
        Self {
            process,
            cluster: cluster.into(),
            folder,
            health,
            flags,
            variables,
            account,
        }
    }

    /// Starts another agent with a copy of this one's identity.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        let (folder, health) = (Folder::new(), free_port());
        let copied = std::process::Command::new("cp")
            .arg("-r")
            .arg(self.folder.path().join("identity"))
            .arg(folder.path())
            .status();
        assert!(copied.is_ok_and(|status| status.success()));
        let mut flags = self.flags.clone();
        flags.retain(|flag| {
            !flag.starts_with("--identity-dir=") && !flag.starts_with("--health-bind=")
        });
        flags.push(format!(
            "--identity-dir={}",
            folder.path().join("identity").display()
        ));
        flags.push(format!("--health-bind=127.0.0.1:{health}"));
        Self::run(
            &program(PROGRAM),
            &self.cluster,
            folder,
            health,
            flags,
            Vec::new(),
            None,
        )
    }

    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Reads the agent's stored client certificate and key, which are in one file.
    pub fn identity(&self) -> Identity {
        let path = self.folder.path().join("identity/client.pem");
        let text = std::fs::read_to_string(&path)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Identity {
            certificate: text.clone(),
            key: text,
        }
    }

    /// Kills the agent with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Restarts the agent with the same flags and its stored identity.
    pub fn restart(&mut self) {
        self.process.kill();
        self.process = spawn(
            &program(PROGRAM),
            &self.cluster,
            &self.folder,
            &self.flags,
            &self.variables,
            self.account.as_ref(),
        );
    }

    /// Restarts the agent with a new bootstrap token instead of its previous one.
    pub fn restart_with_token(&mut self, control_plane: &ControlPlane) {
        let fresh = control_plane.join_flags(&self.cluster);
        let token = |flags: &[String]| flags.iter().position(|flag| flag == "--token");
        let (old, new) = (token(&self.flags), token(&fresh));
        let (old, new) = old.zip(new).expect("a token in the flags");
        self.flags[old + 1].clone_from(&fresh[new + 1]);
        self.restart();
    }

    /// Sends a `GET` to the agent's health port, and returns the status code and the body.
    pub async fn health(&self, path: &str) -> Result<(u16, String), String> {
        use http_body_util::{BodyExt, Empty};
        let exchange = async {
            let stream = tokio::net::TcpStream::connect(("127.0.0.1", self.health))
                .await
                .map_err(|error| error.to_string())?;
            let (mut sender, connection) =
                hyper::client::conn::http1::handshake(hyper_util::rt::TokioIo::new(stream))
                    .await
                    .map_err(|error| error.to_string())?;
            let driver = tokio::spawn(connection);
            let request = http::Request::get(path)
                .header(http::header::HOST, "localhost")
                .body(Empty::<bytes::Bytes>::new())
                .map_err(|error| error.to_string())?;
            let response = sender
                .send_request(request)
                .await
                .map_err(|error| error.to_string())?;
            let code = response.status().as_u16();
            let body = response
                .into_body()
                .collect()
                .await
                .map_err(|error| error.to_string())?
                .to_bytes();
            driver.abort();
            Ok((code, String::from_utf8_lossy(&body).into_owned()))
        };
        tokio::time::timeout(Duration::from_secs(5), exchange)
            .await
            .map_err(|_| "no response within 5 s".to_owned())?
    }

    /// Waits until the agent's `/readyz` returns `code`.
    pub async fn wait_for_readyz(&self, code: u16, deadline: Duration) {
        eventually(
            &format!("the agent's /readyz returns {code}"),
            deadline,
            async || match self.health("/readyz").await {
                Ok((actual, _)) if actual == code => Ok(()),
                Ok((actual, body)) => Err(format!("{actual}: {body}")),
                Err(error) => Err(error),
            },
        )
        .await;
    }
}

fn spawn(
    program: &Path,
    cluster: &str,
    folder: &Folder,
    flags: &[String],
    variables: &[(String, String)],
    account: Option<&ServiceAccount>,
) -> Process {
    let mut command = match account {
        Some(account) => account.command(program),
        None => Command::new(program),
    };
    command.args(flags);
    command.envs(variables.iter().map(|(name, value)| (name, value)));
    Process::start(
        &format!("agent of {cluster}"),
        &mut command,
        &folder.path().join("agent.log"),
    )
    .unwrap_or_else(|error| panic!("failed to start the agent of {cluster}: {error}"))
}
