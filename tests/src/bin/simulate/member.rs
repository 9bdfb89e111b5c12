//! A member cluster: simulated, or a real Kubernetes control plane with a fake kubelet.

use std::{net::SocketAddr, path::PathBuf};

use clap::Args;
use evenkeel_tests::{
    harness::rbac,
    member::{Member, MemberOptions, population::Population},
    real::Kubernetes,
};

/// A simulated Kubernetes cluster: its API server is real, its nodes are not.
///
/// Workloads become pods that get nodes and turn Ready. A kubeconfig with every right is written to --kubeconfig.
/// With --control, `curl http://ADDRESS/` shows how it is broken, and
/// `curl -X PUT -d '{"network":"hang"}' http://ADDRESS/` breaks it: network is open, refuse, hang or {"slow":"2s"},
/// failing lists checks of /readyz, clockOffsetSeconds moves the controllers' clock, frozen stops them.
#[derive(Args)]
pub struct Flags {
    /// Name of the cluster, and of the context in its kubeconfig.
    #[arg(long, default_value = "member")]
    name: String,
    /// Where to serve the API; port 0 takes a free one.
    #[arg(long, default_value = "127.0.0.1:0", value_name = "ADDRESS")]
    bind: SocketAddr,
    /// Where to write the kubeconfig.
    #[arg(long, value_name = "FILE")]
    kubeconfig: PathBuf,
    /// Where to write a kubeconfig with the rights of deploy/agent.yaml.
    #[arg(long, value_name = "FILE")]
    agent_kubeconfig: Option<PathBuf>,
    /// Run etcd, kube-apiserver, kube-controller-manager and kube-scheduler from PATH, with a fake kubelet.
    #[arg(long, conflicts_with_all = ["bind", "control", "pods"])]
    real: bool,
    /// Where to serve the switches, over plain HTTP.
    #[arg(long, value_name = "ADDRESS")]
    control: Option<SocketAddr>,
    /// How many nodes.
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// The regions that the nodes are spread over.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "eu-west-1",
        value_name = "REGION,…"
    )]
    regions: Vec<String>,
    /// Zones in each region.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=26))]
    zones: u8,
    /// How many pods run from the start.
    #[arg(long, default_value_t = 0)]
    pods: usize,
}

type Error = Box<dyn std::error::Error>;

pub async fn run(flags: Flags) -> Result<(), Error> {
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    // A signal during the start ends the programs that were started, too.
    tokio::select! {
        served = serve(&flags) => served,
        interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
        _ = terminate.recv() => Ok(()),
    }
}

/// Serves until the future is dropped.
async fn serve(flags: &Flags) -> Result<(), Error> {
    let population = Population {
        nodes: flags.nodes,
        regions: flags.regions.clone(),
        zones_per_region: flags.zones.into(),
        pods: flags.pods,
    };
    if flags.real {
        let cluster = Kubernetes::start(&flags.name, &population).await;
        publish(flags, &std::fs::read_to_string(&cluster.kubeconfig)?).await?;
        println!("{} serves as a real Kubernetes control plane", flags.name);
        return std::future::pending().await;
    }
    let member = Member::start(MemberOptions {
        name: flags.name.clone(),
        bind: flags.bind,
        control: flags.control,
        population,
    })
    .await?;
    publish(flags, &member.kubeconfig()).await?;
    println!("{} serves https://{}", member.name, member.address);
    if let Some(control) = member.control {
        println!("{}'s switches are at http://{control}/", member.name);
    }
    std::future::pending().await
}

/// Writes the kubeconfigs.
async fn publish(flags: &Flags, admin: &str) -> Result<(), Error> {
    let write = |path: &PathBuf, text: &str| {
        std::fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
    };
    write(&flags.kubeconfig, admin)?;
    if let Some(path) = &flags.agent_kubeconfig {
        write(path, &rbac::install(&flags.kubeconfig).await.kubeconfig)?;
    }
    Ok(())
}
