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
        agent::{Fleet, Profile, Stage, live},
        endpoint::Entrance,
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
    resources::{Reading, Vitals},
    workloads::{NAMESPACE, Owner, Wishes, are_met, deployments, policies},
};
use crate::{SETTLES, join, unknowns};

/// Number of clients that change workloads.
const OWNERS: usize = 6;
const INTERVAL: Duration = Duration::from_secs(10);
/// Interval at which the workloads' Events are deleted. With their one-hour TTL, memory would not level off within a run.
const FORGETS: Duration = Duration::from_mins(1);
/// The number of files that a replica may have open at the end, beyond those it had before any client connected.
const SPARE_FILES: usize = 4;

type Members = Vec<(Target, Agent)>;

/// Runs the test with `agents` real agents and `fleet` simulated ones. Returns `false` if a target is missed.
pub async fn run(lasts: Duration, agents: usize, fleet: usize) -> bool {
    let etcd = ["--pre-vote"];
    let mut ensemble = Ensemble::start_with(Timings::DEFAULT, &etcd, |_| Vec::new()).await;
    ensemble.leader(SETTLES).await;
    let alone = files(&mut ensemble);
    let mut members = join(&ensemble, agents).await;
    let (stage, fleet) = populate(&ensemble, fleet);
    sleep(INTERVAL * 3).await;
    let blamed = unknowns(&ensemble).await;

    let stop = CancellationToken::new();
    let mut namespace = Client::new(&ensemble, 0);
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
    let path = format!("/api/v1/namespaces/{NAMESPACE}");
    let made = namespace.apply(&path, &body).await;
    made.unwrap_or_else(|why| panic!("failed to create the namespace: {why}"));
    let names: Vec<_> = members
        .iter()
        .map(|(member, _)| member.name.clone())
        .collect();
    let mut owners = JoinSet::new();
    for number in 0..OWNERS {
        owners.spawn(Owner::new(&ensemble, number, &names).run(stop.clone()));
    }
    let forgetting = tokio::spawn(stop.clone().run_until_cancelled_owned(forget(namespace)));
    let mirrors = watch(&ensemble);
    let vitals = Vitals::start(processes(&mut ensemble, &mut members));

    let begun = Instant::now();
    let end = begun + lasts;
    let interrupted = tokio::spawn(tokio::signal::ctrl_c());
    let mut faults = 0;
    while Instant::now() < end && !interrupted.is_finished() {
        trouble(&mut ensemble).await;
        faults += 2;
        vitals.follow(&processes(&mut ensemble, &mut members));
    }
    ensemble.ready().await;
    println!("after {:.1} minutes:", begun.elapsed().as_secs_f64() / 60.0);
    let mut missed = Vec::new();
    for (name, [before, after], grew) in vitals.growth() {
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
    let (mut wishes, mut changes) = (Wishes::new(), 0);
    while let Some(owner) = owners.join_next().await {
        let owner = owner.unwrap_or_else(|error| panic!("a workload client failed: {error}"));
        changes += owner.changes;
        wishes.extend(owner.wishes);
        missed.extend(owner.lost);
    }
    let _ = forgetting.await;
    let targets: Vec<_> = members.iter().map(|(member, _)| member).collect();
    let met = within(SETTLES, async || {
        are_met(&ensemble, &targets, &wishes).await
    })
    .await;
    missed.extend(met.err());
    let blamed = unknowns(&ensemble).await - blamed;
    println!(
        "{faults} faults, {changes} workload changes, {} workloads remain; {blamed} transitions to Unknown",
        wishes.len()
    );
    if blamed > 0 {
        missed.push("a healthy cluster turned Unknown".to_owned());
    }

    stage.send_replace(Stage::Over);
    fleet.join_all().await;
    for mirror in &mirrors {
        missed.extend(mirror.agrees(&ensemble.replicas[0]).await.err());
    }
    drop((mirrors, members));
    let left = within(SETTLES, async || {
        let now = files(&mut ensemble);
        let are_closed = now
            .iter()
            .zip(&alone)
            .all(|(now, then)| *now <= then + SPARE_FILES);
        let text =
            format!("open files without clients: {now:?} at the end, {alone:?} at the start");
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
    let readings = replicas.filter_map(|replica| Reading::of(replica.process().pid()));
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
fn populate(ensemble: &Ensemble, count: usize) -> (tokio::sync::watch::Sender<Stage>, JoinSet<()>) {
    let (stage, seen) = tokio::sync::watch::channel(Stage::Ramp);
    let fleet = Arc::new(Fleet {
        profile: Profile::Busy,
        interval: INTERVAL,
        stage: seen,
    });
    let servers = ensemble.replicas.iter().map(|replica| replica.address);
    let entrance = Entrance::new(servers.collect(), &ensemble.replicas[0].data_dir());
    let mut tasks = JoinSet::new();
    for index in 0..count {
        let name = format!("load-{index:04}");
        let way = entrance.way(&name, INTERVAL);
        let phase = INTERVAL.mul_f64(index as f64 / count as f64);
        let fleet = Arc::clone(&fleet);
        tasks.spawn(async move {
            sleep(phase).await;
            live(fleet, way, name, index, phase).await;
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
    let places = (0..SIZE).flat_map(|first| paths.iter().map(move |path| (first, path)));
    places
        .map(|(first, path)| Mirror::start(ensemble, first, path))
        .collect()
}

async fn forget(mut client: Client) {
    loop {
        sleep(FORGETS).await;
        // If the request fails, the next one deletes the remaining Events.
        let _ = client
            .delete(&format!("/api/v1/namespaces/{NAMESPACE}/events"))
            .await;
    }
}

/// Injects one fault into a replica and one into an etcd member, and then recovers from both. The first replica is never
/// killed, so that its memory can be observed over the whole run.
async fn trouble(ensemble: &mut Ensemble) {
    let [replica, member] = [0, 1].map(|_| rand::random_range(0..SIZE));
    let of_replica = [
        Fault::ReplicaPaused(replica),
        Fault::ReplicaCutOff(replica),
        Fault::ReplicaKilled(replica),
    ];
    let of_replica = if replica == 0 {
        &of_replica[..2]
    } else {
        &of_replica
    };
    let of_member = [
        Fault::MemberKilled(member),
        Fault::MemberPaused(member),
        Fault::MemberUnplugged(member),
    ];
    let pause = |seconds| sleep(Duration::from_secs_f64(rand::random_range(seconds)));
    let mut faults: Vec<_> = [of_replica, &of_member]
        .iter()
        .filter_map(|faults| faults.choose(&mut rand::rng()).copied())
        .collect();
    if rand::random() {
        faults.reverse();
    }
    for fault in &faults {
        pause(1.0..10.0).await;
        ensemble.strike(*fault);
    }
    for fault in &faults {
        pause(1.0..10.0).await;
        ensemble.mend(*fault);
    }
    pause(5.0..15.0).await;
}
