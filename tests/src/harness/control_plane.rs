//! Runs a control plane process with its own data directory.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

pub use evenkeel_simulate::kubeconfig::client_of;
use http::StatusCode;

use super::{
    Folder, Kubectl, Machine, eventually, free_port,
    process::{Process, program},
};
use crate::{
    ca::{Identity, TestCa, Validity, client_config},
    wire::Endpoint,
};

const PROGRAM: &str = "evenkeel-control-plane";

/// Startup timeout, long enough for a busy machine.
pub const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The encryption key of the control planes on etcd.
pub const REPLICAS_KEY: &str = "dGhlIGtleSBvZiB0aGUgcmVwbGljYXMgaW4gdGVzdHM=\n";

/// Cluster health timing flags, for both the control plane and the agent.
#[derive(Clone, Copy, Debug)]
pub struct Timings {
    pub monitor_period: Duration,
    pub monitor_grace: Duration,
    pub startup_grace: Duration,
    pub status_frequency: Duration,
    pub probe_timeout: Duration,
    pub threshold: Duration,
    pub lease_duration: Duration,
}

impl Timings {
    /// The programs' default values.
    pub const DEFAULT: Self = Self {
        monitor_period: Duration::from_secs(5),
        monitor_grace: Duration::from_secs(40),
        startup_grace: Duration::from_mins(1),
        status_frequency: Duration::from_secs(10),
        probe_timeout: Duration::from_secs(5),
        threshold: Duration::from_secs(30),
        lease_duration: Duration::from_secs(40),
    };

    /// About ten times as fast as the defaults.
    pub const SHORT: Self = Self {
        monitor_period: Duration::from_millis(500),
        monitor_grace: Duration::from_secs(4),
        startup_grace: Duration::from_secs(8),
        status_frequency: Duration::from_secs(1),
        probe_timeout: Duration::from_millis(800),
        threshold: Duration::from_secs(2),
        lease_duration: Duration::from_secs(4),
    };

    pub fn control_plane_flags(&self) -> Vec<String> {
        let mut monitor_flags = flags(&[
            ("--cluster-monitor-period", self.monitor_period),
            ("--cluster-monitor-grace-period", self.monitor_grace),
            ("--cluster-startup-grace-period", self.startup_grace),
        ]);
        monitor_flags.extend(self.probe_flags());
        monitor_flags
    }

    pub fn agent_flags(&self) -> Vec<String> {
        let mut lease_flags = flags(&[("--cluster-lease-duration", self.lease_duration)]);
        lease_flags.extend(self.probe_flags());
        lease_flags
    }

    /// Returns the flags for health probes of members, which agents use, and the control plane in push mode.
    fn probe_flags(&self) -> Vec<String> {
        flags(&[
            ("--cluster-status-update-frequency", self.status_frequency),
            ("--probe-timeout", self.probe_timeout),
            ("--cluster-failure-threshold", self.threshold),
            ("--cluster-success-threshold", self.threshold),
        ])
    }
}

fn flags(durations: &[(&str, Duration)]) -> Vec<String> {
    durations
        .iter()
        .map(|(flag, duration)| format!("{flag}={}", humantime::format_duration(*duration)))
        .collect()
}

/// A running control plane.
pub struct ControlPlane {
    // Field order matters: the process must drop before its folder, because a failing test prints its log.
    process: Process,
    pub folder: Folder,
    pub address: SocketAddr,
    pub timings: Timings,
    extra: Vec<String>,
    variables: Vec<(String, String)>,
    /// The network namespace that it runs in, or `None` for the test's own.
    pub machine: Option<Machine>,
}

impl ControlPlane {
    /// Starts a control plane with [`Timings::SHORT`], and waits until it is ready.
    pub async fn start() -> Self {
        Self::start_with(Timings::SHORT, &[]).await
    }

    pub async fn start_with(timings: Timings, extra: &[&str]) -> Self {
        Self::start_with_env(Vec::new(), timings, extra).await
    }

    /// Starts a control plane with additional environment variables.
    pub async fn start_with_env(
        variables: Vec<(String, String)>,
        timings: Timings,
        extra: &[&str],
    ) -> Self {
        Self::launch(program(PROGRAM), None, variables, timings, extra).await
    }

    /// Starts a control plane in the network namespace `machine`.
    pub async fn start_on(
        machine: Machine,
        variables: Vec<(String, String)>,
        timings: Timings,
        extra: &[&str],
    ) -> Self {
        Self::launch(program(PROGRAM), Some(machine), variables, timings, extra).await
    }

    /// Starts the previous release from the directory `EVENKEEL_PREVIOUS_BIN_DIR`, or this build if the variable is unset.
    /// A restart always uses this build, which makes it an upgrade.
    pub async fn start_previous(timings: Timings, extra: &[&str]) -> Self {
        let previous = std::env::var_os("EVENKEEL_PREVIOUS_BIN_DIR");
        let program = previous.map_or_else(
            || program(PROGRAM),
            |folder| Path::new(&folder).join(PROGRAM),
        );
        Self::launch(program, None, Vec::new(), timings, extra).await
    }

    async fn launch(
        program: PathBuf,
        machine: Option<Machine>,
        variables: Vec<(String, String)>,
        timings: Timings,
        extra: &[&str],
    ) -> Self {
        let folder = Folder::new();
        let address = machine.as_ref().map_or_else(
            || SocketAddr::from(([127, 0, 0, 1], free_port())),
            |machine| SocketAddr::from((machine.address, 6443)),
        );
        let extra = timings
            .control_plane_flags()
            .into_iter()
            .chain(extra.iter().map(ToString::to_string))
            .collect::<Vec<_>>();
        let process = spawn(
            &program,
            folder.path(),
            machine.as_ref(),
            address,
            &extra,
            &variables,
        );
        let mut this = Self {
            process,
            folder,
            address,
            timings,
            extra,
            variables,
            machine,
        };
        this.ready().await;
        this
    }

    pub fn data_dir(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    pub fn admin_kubeconfig(&self) -> PathBuf {
        self.data_dir().join("admin.kubeconfig")
    }

    /// Waits until `/readyz` succeeds.
    pub async fn ready(&mut self) {
        eventually("the control plane is ready", START_TIMEOUT, async || {
            if let Some(status) = self.process.exit_status() {
                return Err(format!("the process exited: {status}"));
            }
            if !self.admin_kubeconfig().is_file() {
                return Err("no admin kubeconfig yet".into());
            }
            match self
                .anonymous()
                .once(http::Method::GET, "/readyz", None)
                .await
            {
                Ok(response) if response.code == StatusCode::OK => Ok(()),
                Ok(response) => Err(response.text()),
                Err(error) => Err(error.to_string()),
            }
        })
        .await;
    }

    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Kills the control plane with SIGKILL, and does not restart it.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Restarts the control plane with the same port and data, and waits until it is ready.
    pub async fn restart(&mut self) {
        self.restart_without_waiting();
        self.ready().await;
    }

    /// Restarts the control plane without waiting for it.
    pub fn restart_without_waiting(&mut self) {
        self.restart_as(&program(PROGRAM));
    }

    /// Restarts the control plane as another build, without waiting for it.
    pub fn restart_as(&mut self, program: &Path) {
        self.process.kill();
        self.process = spawn(
            program,
            self.folder.path(),
            self.machine.as_ref(),
            self.address,
            &self.extra,
            &self.variables,
        );
    }

    /// Adds a flag for this and all later starts, and restarts the control plane.
    pub async fn restart_with(&mut self, flag: &str) {
        self.extra.push(flag.into());
        self.restart().await;
    }

    /// Removes a flag for this and all later starts, and restarts the control plane.
    pub async fn restart_without(&mut self, flag: &str) {
        self.extra.retain(|extra| extra != flag);
        self.restart().await;
    }

    /// Restarts the control plane with further flags for this start only. Asserts that it fails, and returns what it printed.
    pub async fn fail_to_restart(&mut self, flags: &[&str]) -> String {
        self.process.kill();
        let (kept, logged) = (self.extra.len(), self.process.log().len());
        self.extra.extend(flags.iter().map(ToString::to_string));
        self.restart_without_waiting();
        self.extra.truncate(kept);
        let exit = async || self.process.exit_status().ok_or("it is running");
        let status = eventually("the control plane refuses to start", START_TIMEOUT, exit).await;
        assert!(!status.success(), "{status}");
        self.process.log().split_off(logged)
    }

    pub fn kubectl(&self) -> Kubectl {
        self.kubectl_with(&self.admin_kubeconfig())
    }

    pub fn kubectl_with(&self, kubeconfig: &Path) -> Kubectl {
        Kubectl::new(kubeconfig, self.folder.path())
    }

    /// Returns a kube client with the administrator's credentials.
    pub async fn client(&self) -> kube::Client {
        client_of(&self.admin_kubeconfig()).await
    }

    /// Returns the CA certificate from the admin kubeconfig, as PEM.
    pub fn ca_pem(&self) -> String {
        self.admin_parts().0
    }

    /// Returns the administrator's client certificate and key.
    pub fn admin(&self) -> Identity {
        self.admin_parts().1
    }

    fn admin_parts(&self) -> (String, Identity) {
        let path = self.admin_kubeconfig();
        crate::kubeconfig::read_with_certificate(&path)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    /// Loads the CA and its key from the data directory, to sign identities in bulk.
    pub fn signing_ca(&self) -> TestCa {
        load_ca(&self.data_dir())
    }

    /// Returns an endpoint without credentials.
    pub fn anonymous(&self) -> Endpoint {
        self.endpoint(None, &["http/1.1"])
    }

    /// Returns an endpoint that presents `identity` and offers the ALPN `protocols`.
    pub fn endpoint(&self, identity: Option<&Identity>, protocols: &[&str]) -> Endpoint {
        let tls = client_config(&self.ca_pem(), identity, protocols)
            .unwrap_or_else(|error| panic!("failed to configure TLS: {error}"));
        Endpoint {
            address: self.address,
            tls: Arc::new(tls),
            bearer: None,
            deadline: Duration::from_secs(20),
        }
    }

    /// Returns an endpoint with the administrator's certificate.
    pub fn admin_endpoint(&self) -> Endpoint {
        self.endpoint(Some(&self.admin()), &["h2", "http/1.1"])
    }

    /// Returns an endpoint with an agent certificate for `cluster`, which the test signs itself.
    pub fn agent_endpoint(&self, cluster: &str) -> Endpoint {
        let identity = agent_identity(&self.signing_ca(), cluster);
        self.endpoint(Some(&identity), &["h2", "http/1.1"])
    }

    /// Runs a control plane subcommand against the data directory, and returns its standard output.
    pub fn command(&self, arguments: &[&str]) -> String {
        self.try_command(arguments)
            .unwrap_or_else(|printed| panic!("{arguments:?}: {printed}"))
    }

    /// Like [`command`](Self::command), but returns all that a failing command prints.
    pub fn try_command(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new(program(PROGRAM));
        command
            .args(arguments)
            .arg("--data-dir")
            .arg(self.data_dir());
        let output = command
            .output()
            .unwrap_or_else(|error| panic!("{arguments:?}: {error}"));
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stdout) + &text(&output.stderr))
        }
    }

    /// Runs `token create`, and returns the agent flags that it prints.
    pub fn join_flags(&self, cluster: &str) -> Vec<String> {
        self.join_flags_with(&["--cluster-name", cluster])
    }

    /// Runs `token create` with these flags, and returns the agent flags that it prints, without a placeholder for the name.
    pub fn join_flags_with(&self, flags: &[&str]) -> Vec<String> {
        let printed = self.command(&[&["token", "create"], flags].concat());
        let line = printed
            .lines()
            .find_map(|line| line.trim().strip_prefix("evenkeel-agent "))
            .unwrap_or_else(|| panic!("no command line for an agent in: {printed}"));
        let line = line.replace("--cluster-name CLUSTER-NAME", "");
        line.split_whitespace().map(Into::into).collect()
    }

    /// Gets an object as the administrator. The error is the server's response or the connection error.
    pub async fn object(&self, path: &str) -> Result<serde_json::Value, String> {
        let response = self
            .admin_endpoint()
            .once(http::Method::GET, path, None)
            .await
            .map_err(|error| error.to_string())?;
        if response.code.is_success() {
            response.json().map_err(|error| error.to_string())
        } else {
            Err(response.text())
        }
    }

    /// Returns the status and the reason of a cluster's Ready condition.
    pub async fn readiness(&self, cluster: &str) -> Result<(String, String), String> {
        let object = self
            .object(&format!("{}/{cluster}", crate::fleet::objects::CLUSTERS))
            .await?;
        let ready = object["status"]["conditions"]
            .as_array()
            .and_then(|all| all.iter().find(|condition| condition["type"] == "Ready"))
            .ok_or("no Ready condition yet")?;
        let text = |field: &str| ready[field].as_str().unwrap_or_default().to_owned();
        Ok((text("status"), text("reason")))
    }

    /// Waits until a cluster's Ready condition has `status`, and returns its reason.
    pub async fn wait_for_ready_status(
        &self,
        cluster: &str,
        status: &str,
        deadline: Duration,
    ) -> String {
        eventually(
            &format!("the Ready condition of {cluster} is {status}"),
            deadline,
            async || match self.readiness(cluster).await? {
                (now, reason) if now == status => Ok(reason),
                (now, reason) => Err(format!("it is {now} ({reason})")),
            },
        )
        .await
    }

    /// Waits until a cluster is Ready, has no taints and has reported its full status. Returns the Cluster.
    pub async fn wait_for_full_status(
        &self,
        cluster: &str,
        deadline: Duration,
    ) -> serde_json::Value {
        let path = format!("{}/{cluster}", crate::fleet::objects::CLUSTERS);
        eventually(
            &format!("{cluster} is Ready and has reported its full status"),
            deadline,
            async || {
                match self.readiness(cluster).await? {
                    (status, _) if status == "True" => {}
                    (status, reason) => return Err(format!("it is {status} ({reason})")),
                }
                let object = self.object(&path).await?;
                let parts = [
                    "kubernetesVersion",
                    "apiEnablements",
                    "nodeSummary",
                    "resourceSummary",
                ];
                if let Some(part) = parts.iter().find(|part| object["status"][**part].is_null()) {
                    return Err(format!("no {part} yet"));
                }
                if object["spec"]["taints"]
                    .as_array()
                    .is_some_and(|taints| !taints.is_empty())
                {
                    return Err("still tainted".to_owned());
                }
                Ok(object)
            },
        )
        .await
    }

    /// Returns the sum over all series of a metric in `/metrics`.
    pub async fn metric(&self, name: &str) -> f64 {
        self.try_metric(name).await.unwrap()
    }

    /// Returns that sum, or why it could not be read.
    pub async fn try_metric(&self, name: &str) -> Result<f64, String> {
        let response = self
            .admin_endpoint()
            .once(http::Method::GET, "/metrics", None)
            .await;
        let text = response
            .map_err(|error| format!("/metrics: {error}"))?
            .text();
        crate::fleet::metrics::sum(&text, name).ok_or_else(|| format!("no metric {name}"))
    }
}

fn spawn(
    program: &Path,
    folder: &Path,
    machine: Option<&Machine>,
    address: SocketAddr,
    extra: &[String],
    variables: &[(String, String)],
) -> Process {
    let mut command = match machine {
        Some(machine) => machine.command(program),
        None => Command::new(program),
    };
    // Replicas need the same key. A flag of the test takes precedence.
    let key_file = folder.join("replicas.key");
    if key_file.exists() || extra.iter().any(|flag| flag.starts_with("--store=")) {
        fs::write(&key_file, REPLICAS_KEY).expect("the test's folder is writable");
        command.env("EVENKEEL_ENCRYPTION_KEY_FILE", key_file);
    }
    command
        .arg("--data-dir")
        .arg(folder.join("data"))
        .arg("--bind")
        .arg(address.to_string())
        .args(extra)
        .envs(variables.iter().map(|(name, value)| (name, value)));
    Process::start(
        "control plane",
        &mut command,
        &folder.join("control-plane.log"),
    )
    .unwrap_or_else(|error| panic!("failed to start the control plane: {error}"))
}

/// Loads the CA from a data directory.
pub fn load_ca(data_dir: &Path) -> TestCa {
    let read = |name: &str| {
        let path = data_dir.join("pki").join(name);
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    };
    TestCa::from_pem(&read("ca.crt"), &read("ca.key"))
        .unwrap_or_else(|error| panic!("failed to load the CA: {error}"))
}

/// Issues the client certificate for the agent of `cluster`.
pub fn agent_identity(ca: &TestCa, cluster: &str) -> Identity {
    ca.client(
        &format!("system:karmada:agent:{cluster}"),
        &["system:karmada:agents"],
        Validity::YEAR,
    )
    .unwrap_or_else(|error| panic!("failed to sign the agent's certificate: {error}"))
}
