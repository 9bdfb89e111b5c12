//! `simulate member`: runs a simulated member cluster, or a real Kubernetes control plane with a fake kubelet.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use clap::Args;
use evenkeel_simulate::{
    kubeconfig::client_of,
    member::{Member, MemberOptions, population::Population},
    rbac,
    real::{Kubernetes, Release, load_balancer, objects::Objects},
};

/// Simulate a Kubernetes cluster, with a working API server and fake nodes.
///
/// Workloads create pods, which are scheduled and become Ready. An admin kubeconfig is written to --kubeconfig.
/// With --control, `curl http://ADDRESS/` shows the injected faults, and
/// `curl -X PUT -d '{"network":"hang"}' http://ADDRESS/` sets them: network is open, refuse, hang or {"slow":"2s"},
/// failing lists the /readyz checks that fail, clockOffsetSeconds shifts the controllers' clock, and frozen stops them.
#[derive(Args)]
pub struct Flags {
    /// Name of the cluster, and of the context in its kubeconfig.
    #[arg(long, default_value = "member")]
    name: String,
    /// Address of the API server. Port 0 selects a free port.
    #[arg(long, default_value = "127.0.0.1:0", value_name = "ADDRESS")]
    bind: SocketAddr,
    /// File to write the admin kubeconfig to.
    #[arg(long, value_name = "FILE")]
    kubeconfig: PathBuf,
    /// File to write a kubeconfig with the RBAC permissions of deploy/agent.yaml to.
    #[arg(long, value_name = "FILE")]
    agent_kubeconfig: Option<PathBuf>,
    /// Run etcd, kube-apiserver, kube-controller-manager and kube-scheduler from PATH, with a fake kubelet.
    #[arg(long, conflicts_with_all = ["bind", "cloud", "control", "pods"])]
    real: bool,
    /// Address of the fault injection endpoint, which uses plain HTTP.
    #[arg(long, value_name = "ADDRESS")]
    control: Option<SocketAddr>,
    /// URL of a simulated cloud. The API server and the nodes have the versions of that cloud's cluster of the same name.
    #[arg(long, value_name = "URL")]
    cloud: Option<String>,
    /// The address that each Service of the type LoadBalancer gets.
    #[arg(long, value_name = "IP")]
    load_balancer: Option<IpAddr>,
    /// Number of nodes.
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
    /// Number of zones in each region.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=26))]
    zones: u8,
    /// Number of pods that run from the start.
    #[arg(long, default_value_t = 0)]
    pods: usize,
}

const CLOUD_PERIOD: Duration = Duration::from_millis(500);

/// Each agent that starts reads `/metrics`, and these histograms would be nine tenths of it.
const WITHOUT_HISTOGRAMS: &str = "--disabled-metrics=apiserver_request_duration_seconds,apiserver_request_sli_duration_seconds,\
    etcd_request_duration_seconds,apiserver_request_body_size_bytes,apiserver_response_sizes,\
    apiserver_watch_cache_read_wait_seconds,apiserver_watch_events_sizes";

type Error = Box<dyn std::error::Error>;

pub async fn run(flags: Flags) -> Result<(), Error> {
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    // A signal during startup also stops the processes that were already started.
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
        let release = Release {
            flags: WITHOUT_HISTOGRAMS,
            ..Release::default()
        };
        let cluster = Kubernetes::start_release(&flags.name, &population, release).await;
        write_kubeconfigs(flags, &std::fs::read_to_string(&cluster.kubeconfig)?).await?;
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
    write_kubeconfigs(flags, &member.kubeconfig()).await?;
    println!("{} serves https://{}", member.name, member.address);
    if let Some(control) = member.control {
        println!("{}'s switches are at http://{control}/", member.name);
    }
    let Some(console) = &flags.cloud else {
        return std::future::pending().await;
    };
    loop {
        // The cloud may not have the cluster yet.
        if let Ok(state) = super::cloud::state_of(console, &flags.name).await {
            (member.machines().follow(&state).await).map_err(|failure| failure.message)?;
        }
        tokio::time::sleep(CLOUD_PERIOD).await;
    }
}

/// Writes the kubeconfigs, and starts the load balancer with them.
async fn write_kubeconfigs(flags: &Flags, admin: &str) -> Result<(), Error> {
    let write = |path: &PathBuf, text: &str| {
        std::fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
    };
    write(&flags.kubeconfig, admin)?;
    if let Some(ip) = flags.load_balancer {
        let objects = Objects(client_of(&flags.kubeconfig).await);
        tokio::spawn(load_balancer::run(
            objects,
            "/api/v1/services".to_owned(),
            ip,
            Duration::ZERO,
        ));
    }
    if let Some(path) = &flags.agent_kubeconfig {
        write(path, &rbac::install(&flags.kubeconfig).await.kubeconfig)?;
    }
    Ok(())
}
