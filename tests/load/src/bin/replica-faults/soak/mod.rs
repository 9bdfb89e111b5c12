//! Soak test: real agents with member clusters, many simulated agents, workloads that are created, updated and deleted, and
//! clients that list and watch, while a replica and an etcd member are continually killed, paused or partitioned.
//!
//! - [`client`], [`workloads`], [`mirror`]: the clients that write and watch
//! - [`resources`]: the memory and open files of every process

mod client;
mod mirror;
mod resources;
mod workloads;

use std::{sync::Arc, time::Duration};

use evenkeel_tests::{
    fleet::{
        agent::{Fleet, Profile, Stage, run_simulated_agent},
        endpoint::FleetConnector,
        objects::CLUSTERS,
    },
    harness::{Agent, Ensemble, Fault, Target, Timings, ensemble::SIZE, wait::within},
};
use rand::seq::IndexedRandom as _;
use serde_json::json;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use self::{
    client::Client,
    mirror::Mirror,
    resources::{ResourceMonitor, Sample},
    workloads::{
        DesiredWorkloads, NAMESPACE, WorkloadClient, check_convergence, deployments, policies,
    },
};
use crate::{CONVERGENCE_TIMEOUT, count_unknown_events, join};

/// Number of clients that change workloads.
const WORKLOAD_CLIENTS: usize = 6;
const INTERVAL: Duration = Duration::from_secs(10);
/// Interval at which the workloads' Events are deleted. With their one-hour TTL, memory would not level off within a run.
const EVENT_CLEANUP_INTERVAL: Duration = Duration::from_mins(1);
/// The number of files that a replica may have open at the end, beyond those it had before any client connected.
const SPARE_FILES: usize = 4;

type Members = Vec<(Target, Agent)>;

/// Runs the test with `agents` real agents and `fleet` simulated ones. Returns `false` if a target is missed.
pub async fn run(duration: Duration, agents: usize, fleet: usize) -> bool {
    let etcd = ["--pre-vote"];
    let mut ensemble = Ensemble::start_with(Timings::DEFAULT, &etcd, |_| Vec::new()).await;
    ensemble.leader(CONVERGENCE_TIMEOUT).await;
    let initial_files = files(&mut ensemble);
    let mut members = join(&ensemble, agents).await;
    let (stage, fleet) = start_simulated_agents(&ensemble, fleet);
    sleep(INTERVAL * 3).await;
    let false_unknowns = count_unknown_events(&ensemble).await;

    let stop = CancellationToken::new();
    let mut namespace = Client::new(&ensemble, 0);
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
    let path = format!("/api/v1/namespaces/{NAMESPACE}");
    let created = namespace.apply(&path, &body).await;
    created.unwrap_or_else(|why| panic!("failed to create the namespace: {why}"));
    let names: Vec<_> = members
        .iter()
        .map(|(member, _)| member.name.clone())
        .collect();
    let mut owners = JoinSet::new();
    for number in 0..WORKLOAD_CLIENTS {
        owners.spawn(WorkloadClient::new(&ensemble, number, &names).run(stop.clone()));
    }
    let event_cleanup = tokio::spawn(
        stop.clone()
            .run_until_cancelled_owned(delete_events(namespace)),
    );
    let mirrors = watch(&ensemble);
    let monitor = ResourceMonitor::start(processes(&mut ensemble, &mut members));

    let started = Instant::now();
    let end = started + duration;
    let interrupted = tokio::spawn(tokio::signal::ctrl_c());
    let mut faults = 0;
    while Instant::now() < end && !interrupted.is_finished() {
        inject_random_faults(&mut ensemble).await;
        faults += 2;
        monitor.update_pids(&processes(&mut ensemble, &mut members));
    }
    ensemble.ready().await;
    println!(
        "after {:.1} minutes:",
        started.elapsed().as_secs_f64() / 60.0
    );
    let mut missed = Vec::new();
    for (name, [before, after], grew) in monitor.growth() {
        println!(
            "{name}: {:.1} MB and {} files in the third quarter, {:.1} MB and {} files in the last",
            before.megabytes, before.files, after.megabytes, after.files
        );
        // The client process contains the simulated members, and etcd maps its database into memory, so both may grow.
        let is_ours = name.starts_with("replica") || name.starts_with("agent");
        if grew && is_ours {
            missed.push(format!("the memory of {name} grows"));
        }
    }

    stop.cancel();
    let (mut desired, mut changes) = (DesiredWorkloads::new(), 0);
    while let Some(owner) = owners.join_next().await {
        let owner = owner.unwrap_or_else(|error| panic!("a workload client failed: {error}"));
        changes += owner.changes;
        desired.extend(owner.desired);
        missed.extend(owner.lost);
    }
    let _ = event_cleanup.await;
    let targets: Vec<_> = members.iter().map(|(member, _)| member).collect();
    let converged = within(CONVERGENCE_TIMEOUT, async || {
        check_convergence(&ensemble, &targets, &desired).await
    })
    .await;
    missed.extend(converged.err());
    let false_unknowns = count_unknown_events(&ensemble).await - false_unknowns;
    println!(
        "{faults} faults, {changes} workload changes, {} workloads remain; {false_unknowns} transitions to Unknown",
        desired.len()
    );
    if false_unknowns > 0 {
        missed.push("a healthy cluster turned Unknown".to_owned());
    }

    stage.send_replace(Stage::Over);
    fleet.join_all().await;
    for mirror in &mirrors {
        missed.extend(mirror.wait_until_synced(&ensemble.replicas[0]).await.err());
    }
    drop((mirrors, members));
    let left = within(CONVERGENCE_TIMEOUT, async || {
        let now = files(&mut ensemble);
        let are_closed = now
            .iter()
            .zip(&initial_files)
            .all(|(now, then)| *now <= then + SPARE_FILES);
        let text = format!(
            "open files without clients: {now:?} at the end, {initial_files:?} at the start"
        );
        are_closed.then(|| println!("{text}")).ok_or(text)
    });
    missed.extend(left.await.err());
    for what in &missed {
        println!("MISSED: {what}");
    }
    missed.is_empty()
}

/// Counts the open files of each replica.
fn files(ensemble: &mut Ensemble) -> Vec<usize> {
    let replicas = ensemble.replicas.iter_mut();
    let readings = replicas.filter_map(|replica| Sample::of(replica.process().pid()));
    readings.map(|reading| reading.files).collect()
}

fn processes(ensemble: &mut Ensemble, members: &mut Members) -> Vec<(String, u32)> {
    let mut all = vec![("clients".to_owned(), std::process::id())];
    for (at, replica) in ensemble.replicas.iter_mut().enumerate() {
        all.push((format!("replica-{at}"), replica.process().pid()));
    }
    for (at, member) in ensemble.etcd.members.iter_mut().enumerate() {
        all.push((format!("etcd-{at}"), member.process().pid()));
    }
    for (member, agent) in members {
        all.push((format!("agent-{}", member.name), agent.process().pid()));
    }
    all
}

/// Starts `count` simulated agents without member clusters.
fn start_simulated_agents(
    ensemble: &Ensemble,
    count: usize,
) -> (tokio::sync::watch::Sender<Stage>, JoinSet<()>) {
    let (stage, stage_receiver) = tokio::sync::watch::channel(Stage::Ramp);
    let fleet = Arc::new(Fleet {
        profile: Profile::Busy,
        interval: INTERVAL,
        stage: stage_receiver,
    });
    let servers = ensemble.replicas.iter().map(|replica| replica.address);
    let connector = FleetConnector::new(servers.collect(), &ensemble.replicas[0].data_dir());
    let mut tasks = JoinSet::new();
    for index in 0..count {
        let name = format!("load-{index:04}");
        let selector = connector.selector_for(&name, INTERVAL);
        let phase = INTERVAL.mul_f64(index as f64 / count as f64);
        let fleet = Arc::clone(&fleet);
        tasks.spawn(async move {
            sleep(phase).await;
            run_simulated_agent(fleet, selector, name, index, phase).await;
        });
    }
    (stage, tasks)
}

/// Starts a list-and-watch client for every combination of replica and kind.
fn watch(ensemble: &Ensemble) -> Vec<Mirror> {
    let paths = [
        deployments(),
        policies(),
        "/apis/work.karmada.io/v1alpha2/resourcebindings".to_owned(),
        "/apis/work.karmada.io/v1alpha1/works".to_owned(),
        "/api/v1/events".to_owned(),
        CLUSTERS.to_owned(),
    ];
    let pairs = (0..SIZE).flat_map(|first| paths.iter().map(move |path| (first, path)));
    pairs
        .map(|(first, path)| Mirror::start(ensemble, first, path))
        .collect()
}

async fn delete_events(mut client: Client) {
    loop {
        sleep(EVENT_CLEANUP_INTERVAL).await;
        // If the request fails, the next one deletes the remaining Events.
        let _ = client
            .delete(&format!("/api/v1/namespaces/{NAMESPACE}/events"))
            .await;
    }
}

/// Injects one fault into a replica and one into an etcd member, and then recovers from both. The first replica is never
/// killed, so that its memory can be observed over the whole run.
async fn inject_random_faults(ensemble: &mut Ensemble) {
    let [replica, member] = [0, 1].map(|_| rand::random_range(0..SIZE));
    let replica_faults = [
        Fault::ReplicaPaused(replica),
        Fault::ReplicaCutOff(replica),
        Fault::ReplicaKilled(replica),
    ];
    let replica_faults = if replica == 0 {
        &replica_faults[..2]
    } else {
        &replica_faults
    };
    let etcd_faults = [
        Fault::MemberKilled(member),
        Fault::MemberPaused(member),
        Fault::MemberUnplugged(member),
    ];
    let pause = |seconds| sleep(Duration::from_secs_f64(rand::random_range(seconds)));
    let mut faults: Vec<_> = [replica_faults, &etcd_faults]
        .iter()
        .filter_map(|faults| faults.choose(&mut rand::rng()).copied())
        .collect();
    if rand::random() {
        faults.reverse();
    }
    for fault in &faults {
        pause(1.0..10.0).await;
        ensemble.inject(*fault);
    }
    for fault in &faults {
        pause(1.0..10.0).await;
        ensemble.recover(*fault);
    }
    pause(5.0..15.0).await;
}
