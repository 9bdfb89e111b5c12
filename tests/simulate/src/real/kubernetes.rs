//! Runs a real Kubernetes control plane on loopback from the programs on `PATH`, with a fake kubelet for its nodes.

use std::{path::PathBuf, process::Command, time::Duration};

use tokio_util::task::AbortOnDropHandle;

use super::{kubelet, objects::Objects};
use crate::{
    ca::TestCa,
    clock,
    kubeconfig::client_of,
    member::population::Population,
    process::Process,
    programs,
    scratch::{Folder, free_port},
    wait::eventually,
};

const PROGRAMS: [&str; 4] = [
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
];
const START_TIMEOUT: Duration = Duration::from_mins(3);

/// The servers that a cluster runs.
#[derive(Clone, Debug, Default)]
pub struct Release {
    /// The folder with Kubernetes' programs, or `None` for those on `PATH`.
    pub programs: Option<PathBuf>,
    /// Further flags of kube-apiserver.
    pub flags: &'static str,
}

/// A running cluster. It stops when it is dropped.
pub struct Kubernetes {
    kubelet: Option<AbortOnDropHandle<()>>,
    _streams: AbortOnDropHandle<()>,
    pod_network: (u16, AbortOnDropHandle<()>),
    /// The processes, in the order of [`PROGRAMS`].
    processes: Vec<Process>,
    /// The administrator's kubeconfig.
    pub kubeconfig: PathBuf,
    /// The kube-apiserver port, the etcd client port and the etcd peer port.
    ports: [u16; 3],
    release: Release,
    folder: Folder,
}

impl Kubernetes {
    /// Starts a cluster with the nodes of `population`, and returns when its controllers work. Panics if it does not start.
    pub async fn start(name: &str, population: &Population) -> Self {
        Self::start_release(name, population, Release::default()).await
    }

    /// Does the same as [`start`](Self::start) with other servers.
    pub async fn start_release(name: &str, population: &Population, release: Release) -> Self {
        for program in PROGRAMS {
            programs::require(program);
        }
        let (folder, ports) = (Folder::new(), [free_port(), free_port(), free_port()]);
        let ca = TestCa::new(&format!("{name} ca")).expect("a CA");
        let identity = ca.server(&[[127, 0, 0, 1].into()]).expect("a certificate");
        let token = format!("{:032x}", rand::random::<u128>());
        folder.write("ca.crt", ca.certificate());
        folder.write("server.crt", &identity.certificate);
        folder.write("server.key", &identity.key);
        folder.write(
            "tokens.csv",
            &format!("{token},admin,admin,system:masters\n"),
        );
        let server = format!("https://127.0.0.1:{}", ports[0]);
        let kubeconfig = crate::kubeconfig::with_token(name, &server, ca.certificate(), &token);
        let (streams_port, streams) = super::streams::serve(name, &identity).await;
        let mut cluster = Self {
            kubelet: None,
            _streams: streams,
            pod_network: super::pod_network::serve().await,
            processes: Vec::new(),
            kubeconfig: folder.write("kubeconfig", &kubeconfig),
            ports,
            release,
            folder,
        };
        let objects = cluster.launch().await;
        for index in 0..population.nodes {
            let mut node = population.node(index, clock::now());
            node["status"]["addresses"] =
                serde_json::json!([{"type": "InternalIP", "address": "127.0.0.1"}]);
            node["status"]["daemonEndpoints"] =
                serde_json::json!({"kubeletEndpoint": {"Port": streams_port}});
            let created = objects.create("/api/v1/nodes", &node).await;
            created.unwrap_or_else(|error| panic!("{error}"));
        }
        let account = "/api/v1/namespaces/default/serviceaccounts/default";
        eventually("kube-controller-manager works", START_TIMEOUT, async || {
            let found = objects
                .get(account)
                .await
                .map_err(|error| error.to_string())?;
            found.ok_or_else(|| "it has not created a service account".to_owned())
        })
        .await;
        cluster
    }

    /// Stops the fake kubelet, for a test that reports the pods itself.
    pub fn stop_kubelet(&mut self) {
        self.kubelet = None;
    }

    /// Returns the process ID of kube-apiserver.
    pub fn api_server_pid(&self) -> u32 {
        self.processes[1].pid()
    }

    /// Copies the data of etcd, as a snapshot of its disk would.
    pub fn back_up(&self) {
        self.processes[0].signal("STOP");
        self.shell("rm -rf backup && cp -a etcd backup");
        self.processes[0].signal("CONT");
    }

    /// Stops the control plane, restores the backup and restarts it. Resource versions go back to those of the backup.
    pub async fn restore(&mut self) {
        self.kubelet = None;
        self.processes.clear();
        self.shell("rm -rf etcd && cp -a backup etcd");
        self.launch().await;
    }

    /// Restarts the control plane with other servers, on the same data.
    pub async fn upgrade(&mut self, release: Release) {
        self.kubelet = None;
        self.processes.clear();
        self.release = release;
        self.launch().await;
    }

    fn shell(&self, script: &str) {
        let status = Command::new("sh")
            .args(["-c", script])
            .current_dir(self.folder.path())
            .status();
        assert!(
            status.is_ok_and(|status| status.success()),
            "failed to run {script}"
        );
    }

    fn spawn(&mut self, program: &str, flags: &str) {
        let folder = (self.release.programs.as_ref()).filter(|_| program != "etcd");
        let mut command =
            Command::new(folder.map_or_else(|| program.into(), |folder| folder.join(program)));
        command
            .args(flags.split_whitespace())
            .current_dir(self.folder.path());
        if program == "kube-apiserver" {
            command.env(
                "HTTPS_PROXY",
                format!("http://127.0.0.1:{}", self.pod_network.0),
            );
            command.env_remove("NO_PROXY").env_remove("no_proxy");
        }
        let log = self.folder.path().join(format!("{program}.log"));
        let process = Process::start(program, &mut command, &log);
        self.processes
            .push(process.unwrap_or_else(|error| panic!("failed to start {program}: {error}")));
    }

    async fn launch(&mut self) -> Objects {
        let [port, etcd, peer] = self.ports;
        let [etcd, peer] = [etcd, peer].map(|port| format!("http://127.0.0.1:{port}"));
        self.spawn(
            "etcd",
            &format!(
                "--data-dir=etcd --unsafe-no-fsync --listen-client-urls={etcd} --advertise-client-urls={etcd}
                 --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}"
            ),
        );
        // The key of the serving certificate also signs the tokens of service accounts.
        self.spawn(
            "kube-apiserver",
            &format!(
                "--etcd-servers={etcd} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={port}
                 --endpoint-reconciler-type=none --tls-cert-file=server.crt --tls-private-key-file=server.key
                 --token-auth-file=tokens.csv --authorization-mode=RBAC --service-account-key-file=server.crt
                 --service-account-signing-key-file=server.key --service-account-issuer=https://127.0.0.1:{port}
                 --service-cluster-ip-range=127.96.0.0/16 --disable-admission-plugins=TaintNodesByCondition {}",
                self.release.flags
            ),
        );
        let client = client_of(&self.kubeconfig).await;
        eventually("kube-apiserver is ready", START_TIMEOUT, async || {
            let ended = self.processes.iter_mut().find_map(Process::exit_status);
            assert!(
                ended.is_none(),
                "etcd or kube-apiserver has exited: {ended:?}"
            );
            // The client logs every refused connection as an error.
            let connected = tokio::net::TcpStream::connect(("127.0.0.1", port)).await;
            connected.map_err(|error| error.to_string())?;
            let request = http::Request::get("/readyz")
                .body(Vec::new())
                .expect("a path");
            client
                .request_text(request)
                .await
                .map_err(|error| error.to_string())
        })
        .await;
        let common = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0";
        // The fake nodes send no heartbeats, so the node lifecycle and taint eviction controllers are disabled.
        self.spawn(
            "kube-controller-manager",
            &format!(
                "{common} --controllers=*,-node-lifecycle-controller,-taint-eviction-controller --root-ca-file=ca.crt
                 --service-account-private-key-file=server.key --kube-api-qps=200 --kube-api-burst=300
                 --horizontal-pod-autoscaler-sync-period=2s"
            ),
        );
        self.spawn("kube-scheduler", common);
        self.kubelet = Some(AbortOnDropHandle::new(tokio::spawn(kubelet::run(
            client.clone(),
            Duration::ZERO,
        ))));
        Objects(client)
    }
}
