//! The simulated driver: the real control plane and the real agents in one process, on one thread and in paused time. Only the
//! [`member`]s, their cloud and the name servers are a model. Left out are TLS, the agents' certificates and the store's files.

mod agent;
mod determinism;
mod disk;
mod fuse;
mod link;
mod member;
mod name_servers;
pub mod stores;

use std::sync::Arc;

use clap::Parser as _;
use evenkeel_api::auth::MASTERS;
use evenkeel_control_plane_cli::Cli;
use evenkeel_control_plane_server::{config::Settings, server::ControlPlane};
use evenkeel_shared::identity::{AGENTS_GROUP, agent_user};
use evenkeel_simulate::{real::objects::Objects, scratch::Folder};
use tokio::{
    runtime::Builder,
    sync::{mpsc, watch},
};

pub use self::agent::Edge;
use self::{
    disk::Disk,
    fuse::Fuse,
    link::{Endpoint, Link},
};
use crate::{
    cloud::{Cloud, Version, replace_kubelets},
    fleet::{self, Fleet, Observer},
    history::{Cluster, Crash, History, Nodes, Setting},
    member_admin,
    play::{Outcome, play},
};

/// [`Builder::start_paused`]. The caller brings it, so that tokio's feature `test-util` stays out of builds of the product.
pub type Pause = fn(&mut Builder, bool) -> &mut Builder;

/// Plays a history.
pub(crate) fn run(pause: Pause, history: &History) -> Result<Outcome, String> {
    let setup = &history.setup;
    let clusters: Vec<_> = setup
        .clusters()
        .zip(setup.clusters.iter().copied())
        .collect();
    with_fleet(
        pause,
        history.seed,
        &setup.control_plane_flags(),
        &clusters,
        Edge {
            has_slow_links: setup.has(Setting::SlowLinks),
            loses_works: setup.has(Setting::LostWorks),
        },
        async |fleet| play(history, fleet).await,
    )?
}

/// Runs a function on a new fleet, whose control plane has these flags. Only the first run of a process is determined by its seed.
/// `RUST_LOG` prints the programs' logs.
pub fn with_fleet<T: Send>(
    pause: Pause,
    seed: u64,
    flags: &[String],
    clusters: &[(Cluster, Nodes)],
    edge: Edge,
    run: impl AsyncFnOnce(Fleet) -> T + Send,
) -> Result<T, String> {
    if let Ok(filter) = tracing_subscriber::EnvFilter::try_from_default_env() {
        let log = tracing_subscriber::fmt().with_env_filter(filter);
        drop(log.with_writer(std::io::stderr).try_init());
    }
    let folder = Folder::new();
    determinism::seed_randomness(seed);
    let simulate = || {
        let runtime = pause(Builder::new_current_thread().enable_time(), true).build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let outcome = runtime.block_on(async {
            determinism::follow_paused_clock();
            Ok(run(start(flags, clusters, edge, &folder).await?).await)
        });
        // Dropping all tasks would take a noticeable share of the time, and the process ends anyway.
        std::mem::forget(runtime);
        outcome
    };
    // A new thread has not drawn the keys of its hash maps yet.
    std::thread::scope(|threads| {
        let thread = std::thread::Builder::new()
            .stack_size(32 << 20)
            .spawn_scoped(threads, simulate);
        let thread = thread.map_err(|error| error.to_string())?;
        thread
            .join()
            .map_err(|_| "the simulation panicked".to_owned())?
    })
}

async fn start(
    flags: &[String],
    clusters: &[(Cluster, Nodes)],
    edge: Edge,
    folder: &Folder,
) -> Result<Fleet, String> {
    let (observer, observations) = mpsc::unbounded_channel();
    let cloud = Cloud::new(observer.clone());
    let (crashes, crashed) = mpsc::unbounded_channel();
    let (serving, endpoint) = watch::channel(None);
    let stores = stores::Stores::default();
    let fixed = [
        "evenkeel-control-plane".to_owned(),
        format!("--data-dir={}", folder.path().display()),
    ];
    let flags = Cli::try_parse_from(fixed.iter().chain(flags));
    let settings = Settings::resolve(flags.map_err(|error| error.to_string())?.serve);
    let settings = settings.map_err(|error| error.to_string())?;
    tokio::spawn(run_control_plane(
        settings,
        (Disk::new(None, observer.clone()), stores.clone()),
        cloud.clone(),
        name_servers::NameServers::new(observer.clone()),
        serving,
        crashed,
    ));
    let mut members = Vec::new();
    for &(cluster, nodes) in clusters {
        members.push(
            start_member(
                cluster,
                nodes,
                edge,
                (endpoint.clone(), stores.is_certified.subscribe()),
                observer.clone(),
                cloud.clone(),
            )
            .await?,
        );
    }
    Ok(Fleet {
        control_plane: Objects(Link::new(endpoint, "admin", &[MASTERS]).client()),
        crashes,
        members,
        cloud: Some(cloud),
        stores: Some(stores),
        observations,
    })
}

async fn run_control_plane(
    settings: Settings,
    (mut disk, stores): (Disk, stores::Stores),
    cloud: Cloud,
    name_servers: name_servers::NameServers,
    serving: watch::Sender<Option<Arc<evenkeel_api::Server>>>,
    mut crashes: mpsc::UnboundedReceiver<Crash>,
) {
    loop {
        disk.memory = Arc::clone(&stores.current.lock());
        let fuse = Fuse::default();
        let started = ControlPlane::start_in_process(
            settings.clone(),
            disk.open(fuse.clone()).await,
            Arc::new(cloud.clone()),
            Arc::new(name_servers.clone()),
        )
        .await;
        let control_plane = started.expect("the control plane starts");
        serving.send_replace(Some(Arc::clone(control_plane.server())));
        let downtime = fuse.crash(&mut crashes).await;
        serving.send_replace(None);
        // The blown fuse keeps the shutdown from writing anything.
        drop(control_plane.run_until(std::future::ready(())).await);
        tokio::time::sleep(downtime).await;
    }
}

async fn start_member(
    cluster: Cluster,
    nodes: Nodes,
    edge: Edge,
    (control_plane, is_certified): (Endpoint, watch::Receiver<bool>),
    observer: Observer,
    cloud: Cloud,
) -> Result<fleet::Member, String> {
    let behaviours = watch::Sender::default();
    let connected = watch::Sender::new(true);
    let (agent_crashes, crashed) = mpsc::unbounded_channel();
    let endpoint = member::start(
        Disk::new(Some(cluster), observer),
        behaviours.subscribe(),
        Version(cloud.clone(), cluster),
    )
    .await?;
    let objects = Objects(Link::new(endpoint.clone(), "admin", &[MASTERS]).client());
    member_admin::prepare(&objects, cluster, nodes)
        .await
        .map_err(|error| error.to_string())?;

    tokio::spawn(replace_kubelets(cloud, cluster, objects.clone(), nodes));

    // The agent is given its clients, so it uses neither this server nor these files.
    let unused = [
        "evenkeel-agent",
        "--server=https://127.0.0.1:1",
        "--kubeconfig=unused",
        "--identity-dir=unused",
    ];
    let flags = evenkeel_agent::config::Command::try_parse_from(
        unused
            .map(str::to_owned)
            .into_iter()
            .chain(fleet::agent_flags(cluster)),
    );
    let settings = evenkeel_agent::config::Settings::new(
        flags.map_err(|error| error.to_string())?.flags,
        &evenkeel_agent::config::Environment::default(),
    );
    let settings = settings.map_err(|error| error.to_string())?;
    let links = [
        Link {
            connected: Some(connected.subscribe()),
            is_certified: Some(is_certified),
            is_slow: edge.has_slow_links,
            ..Link::new(
                control_plane,
                &agent_user(&cluster.to_string()),
                &[AGENTS_GROUP],
            )
        },
        Link {
            webhook: Some(behaviours.subscribe()),
            member: Some((cluster, objects.clone())),
            ..Link::new(endpoint, member::AGENT, &[MASTERS])
        },
    ];
    tokio::spawn(agent::run(settings, links, edge, crashed));
    Ok(fleet::Member {
        objects,
        behaviours,
        connected,
        agent_crashes,
    })
}
