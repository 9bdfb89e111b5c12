//! The real driver: the built programs and real Kubernetes members on loopback, in real time. Only the [`kubelet`] is a fake.

mod kubelet;
pub mod plain;
mod watch;
mod webhook;

use std::{
    error::Error,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use evenkeel_simulate::{
    kubeconfig::client_of,
    member::{
        front::{self, Network},
        population::Population,
    },
    process::{Process, program},
    rbac,
    real::{Kubernetes, objects::Objects},
    scratch::{Folder, free_port},
    wait::eventually,
};
use serde_json::json;
use tokio::{
    net::TcpListener,
    sync::{mpsc, watch::Sender},
    task::JoinSet,
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use crate::{
    fleet::{self, Fleet, Observer},
    history::{Cluster, Crash, History, Nodes, manifests},
    member_admin,
    play::{Outcome, play},
};

const START_TIMEOUT: Duration = Duration::from_mins(2);
/// The volumes of a member. One that was released is not bound again.
const VOLUMES: usize = 60;

struct Driver {
    /// Every program and server, which ends with its task.
    tasks: JoinSet<()>,
    observer: Observer,
    port: u16,
    data_dir: PathBuf,
    folder: Folder,
}

/// Plays a history on a new fleet.
pub async fn run(history: &History) -> Result<Outcome, Box<dyn Error>> {
    let (observer, observations) = mpsc::unbounded_channel();
    let mut driver = Driver::new(observer);
    let (control_plane, crashes) = driver
        .start_control_plane(&history.setup.control_plane_flags())
        .await;
    driver.observe(&control_plane, None, &fleet::REPORTED);
    let mut members = Vec::new();
    for (cluster, nodes) in history.setup.clusters().zip(&history.setup.clusters) {
        members.push(driver.start_member(cluster, *nodes).await?);
    }
    let fleet = Fleet {
        stores: None,
        control_plane,
        crashes,
        members,
        cloud: None,
        observations,
    };
    let outcome = play(history, fleet).await;
    if let Some(ended) = driver.tasks.try_join_next() {
        return Err(format!("a program or a server has ended early: {ended:?}").into());
    }
    driver.tasks.shutdown().await;
    Ok(outcome?)
}

impl Driver {
    fn new(observer: Observer) -> Self {
        let folder = Folder::new();
        Self {
            tasks: JoinSet::new(),
            observer,
            port: free_port(),
            data_dir: folder.path().join("control-plane"),
            folder,
        }
    }

    fn observe(
        &mut self,
        server: &Objects,
        cluster: Option<Cluster>,
        collections: &[&'static str],
    ) {
        for collection in collections {
            self.tasks.spawn(watch::observe(
                server.0.clone(),
                cluster,
                collection,
                self.observer.clone(),
            ));
        }
    }

    async fn start_control_plane(
        &mut self,
        flags: &[String],
    ) -> (Objects, mpsc::UnboundedSender<Crash>) {
        let mut command = Command::new(program("evenkeel-control-plane"));
        command
            .arg("--data-dir")
            .arg(&self.data_dir)
            .arg(format!("--bind=127.0.0.1:{}", self.port));
        command.args(flags);
        let crashes = self.supervise("control-plane", command);
        let kubeconfig = self.data_dir.join("admin.kubeconfig");
        let objects = eventually("the control plane serves", START_TIMEOUT, async || {
            if !kubeconfig.exists() {
                return Err("it has not written a kubeconfig".to_owned());
            }
            let objects = Objects(client_of(&kubeconfig).await);
            objects
                .list("/api/v1/namespaces")
                .await
                .map(|_| objects)
                .map_err(|error| error.to_string())
        })
        .await;
        (objects, crashes)
    }

    async fn start_member(
        &mut self,
        cluster: Cluster,
        nodes: Nodes,
    ) -> Result<fleet::Member, Box<dyn Error>> {
        let without_nodes = Population {
            nodes: 0,
            regions: Vec::new(),
            zones_per_region: 0,
            pods: 0,
        };
        let mut kubernetes = Kubernetes::start(&cluster.to_string(), &without_nodes).await;
        kubernetes.stop_kubelet();
        let objects = Objects(client_of(&kubernetes.kubeconfig).await);
        member_admin::prepare(&objects, cluster, nodes).await?;
        for index in 0..VOLUMES {
            let spec = json!({"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}});
            let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": format!("volume-{index}")}, "spec": spec});
            objects.apply(&manifests::path(&volume), &volume).await?;
        }
        let (behaviours, connected) = (Sender::default(), Sender::new(true));
        self.tasks
            .spawn(webhook::install(&objects, behaviours.subscribe()).await?);
        self.tasks
            .spawn(kubelet::run(objects.clone(), behaviours.subscribe()));
        self.observe(&objects, Some(cluster), &fleet::HELD);
        let agent_crashes = self
            .start_agent(cluster, &kubernetes.kubeconfig, &connected)
            .await?;
        self.tasks.spawn(async move {
            let _running = kubernetes;
            std::future::pending::<()>().await;
        });
        Ok(fleet::Member {
            objects,
            behaviours,
            connected,
            agent_crashes,
        })
    }

    /// Starts an agent with the rights of its manifest, behind a proxy that can cut it off.
    async fn start_agent(
        &mut self,
        cluster: Cluster,
        admin: &Path,
        connected: &Sender<bool>,
    ) -> Result<mpsc::UnboundedSender<Crash>, Box<dyn Error>> {
        let (listener, network) = (
            TcpListener::bind(("127.0.0.1", free_port())).await?,
            Sender::new(Network::Open),
        );
        let server = format!("--server=https://{}", listener.local_addr()?);
        let proxy = front::run(
            listener,
            ([127, 0, 0, 1], self.port).into(),
            network.subscribe(),
            CancellationToken::new(),
        );
        self.tasks
            .spawn(async move { proxy.await.expect("the proxy accepts connections") });
        let mut connected = connected.subscribe();
        self.tasks.spawn(async move {
            while connected.changed().await.is_ok() {
                network.send_replace(if *connected.borrow() {
                    Network::Open
                } else {
                    Network::Refuse
                });
            }
            std::future::pending::<()>().await;
        });

        let mut create = Command::new(program("evenkeel-control-plane"));
        create
            .args([
                "token",
                "create",
                &format!("--cluster-name={cluster}"),
                "--data-dir",
            ])
            .arg(&self.data_dir);
        let printed = String::from_utf8(create.output()?.stdout)?;
        let words: Vec<_> = printed.split([' ', '\n', '=']).collect();
        let mut command = Command::new(program("evenkeel-agent"));
        for flag in ["--token", "--ca-pin"] {
            let pair = words.windows(2).find(|pair| pair[0] == flag);
            command.args(pair.ok_or_else(|| format!("`token create` has not printed {flag}"))?);
        }
        let kubeconfig = self.folder.write(
            &format!("{cluster}.kubeconfig"),
            &rbac::install(admin).await.kubeconfig,
        );
        command
            .arg(server)
            .arg("--kubeconfig")
            .arg(kubeconfig)
            .args(fleet::agent_flags(cluster));
        command
            .arg("--identity-dir")
            .arg(self.folder.path().join(cluster.to_string()));
        command.arg(format!("--health-bind=127.0.0.1:{}", free_port()));
        Ok(self.supervise(&format!("agent-{cluster}"), command))
    }

    /// Runs a program, kills it at each crash, and starts it again.
    fn supervise(&mut self, name: &str, mut command: Command) -> mpsc::UnboundedSender<Crash> {
        let (crashes, mut crashed) = mpsc::unbounded_channel::<Crash>();
        let (name, log) = (
            name.to_owned(),
            self.folder.path().join(format!("{name}.log")),
        );
        self.tasks.spawn(async move {
            loop {
                let mut process =
                    Process::start(&name, &mut command, &log).expect("the program starts");
                let Some(crash) = crashed.recv().await else {
                    return std::future::pending().await;
                };
                // Writes cannot be counted from outside, so this is about the time that they take.
                sleep(Duration::from_millis(25) * crash.after_writes).await;
                process.kill();
                sleep(Duration::from_secs(crash.downtime.into())).await;
            }
        });
        crashes
    }
}
