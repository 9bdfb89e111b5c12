//! The proxy beside a direct connection to the same member.

use std::{process::Stdio, time::Duration};

use evenkeel_tests::{
    fleet::objects::LEASES,
    harness::{Kubectl, control_plane::client_of},
};
use http_body_util::BodyExt as _;
use tokio::time::Instant;

use super::PROXY;
use crate::e2e::delivery::fixture::Fleet;

async fn open(client: &kube::Client, path: &str) -> kube::client::Body {
    let response = client
        .send(http::Request::get(path).body(Vec::new().into()).unwrap())
        .await
        .unwrap();
    assert_eq!(response.status(), 200, "{path}");
    response.into_body()
}

async fn time(client: &kube::Client, path: &str) -> Duration {
    let started = Instant::now();
    let mut body = open(client, path).await;
    while body.frame().await.transpose().unwrap().is_some() {}
    started.elapsed()
}

/// Returns the median times, directly and through the proxy, of requests that alternate. `time` gets the index of the route.
async fn alternate(
    path: &str,
    rounds: usize,
    time: impl AsyncFn(usize, &str) -> Duration,
) -> [Duration; 2] {
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..rounds {
        times[0].push(time(0, path).await);
        times[1].push(time(1, &format!("{PROXY}{path}")).await);
    }
    times.map(|mut times| *times.select_nth_unstable(rounds / 2).1)
}

async fn compare(clients: [&kube::Client; 2], path: &str, rounds: usize) -> [Duration; 2] {
    alternate(path, rounds, async |route, path| {
        time(clients[route], path).await
    })
    .await
}

async fn time_kubectl(kubectl: &Kubectl, path: &str) -> Duration {
    let (started, mut command) = (Instant::now(), kubectl.command(&["get", "--raw", path]));
    assert!(
        command
            .stdout(Stdio::null())
            .status()
            .await
            .unwrap()
            .success()
    );
    started.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark, for optimized programs in EVENKEEL_BIN_DIR"]
async fn beside_a_direct_connection() {
    let mut fleet = Fleet::start(1).await;
    fleet.run_web("m1").await;
    let pod = fleet
        .person("")
        .ok("--context=m1 get pods -o jsonpath={.items[0].metadata.name}")
        .await;
    let pod = format!(
        "/api/v1/namespaces/{}/pods/{pod}",
        fleet.members[0].namespace
    );
    let (direct, proxied) = (
        client_of(&fleet.members[0].admin_kubeconfig).await,
        fleet.control_plane.client().await,
    );
    println!(
        "small GET, direct and proxied: {:?}",
        compare([&direct, &proxied], &pod, 501).await
    );
    let logs = format!("{pod}/log?limitBytes={}", 256 << 20);
    println!(
        "256 MiB of logs, over HTTP/1.1: {:?}",
        compare([&direct, &proxied], &logs, 9).await
    );
    let kubectls = [
        fleet
            .control_plane
            .kubectl_with(&fleet.members[0].admin_kubeconfig),
        fleet.person("").kubectl,
    ];
    println!(
        "256 MiB of logs, with kubectl: {:?}",
        alternate(&logs, 9, async |route, path| time_kubectl(
            &kubectls[route],
            path
        )
        .await)
        .await
    );

    let mut stalled = Vec::new();
    for readers in [0, 100] {
        while stalled.len() < readers {
            stalled.push(
                open(
                    &proxied,
                    &format!("{PROXY}{pod}/log?limitBytes={}", 1_u64 << 40),
                )
                .await,
            );
        }
        tokio::time::sleep(Duration::from_secs(8)).await;
        let renewals = async || {
            let metrics = fleet.agents[0].health("/metrics").await.unwrap().1;
            let lines = metrics
                .lines()
                .filter(|line| line.starts_with("evenkeel_agent_lease_renewals_total"));
            lines
                .map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap())
                .sum::<u32>()
        };
        let (before, mut times) = (renewals().await, Vec::new());
        let mut connection = fleet
            .control_plane
            .agent_endpoint("m1")
            .connect()
            .await
            .unwrap();
        let mut ticks = tokio::time::interval(Duration::from_millis(100));
        for _ in 0..101 {
            ticks.tick().await;
            let now = evenkeel_tests::clock::now()
                .strftime("%Y-%m-%dT%H:%M:%S.%6fZ")
                .to_string();
            let (started, patch) = (
                Instant::now(),
                serde_json::json!({"spec": {"renewTime": now}}),
            );
            assert_eq!(
                connection
                    .patch(&format!("{LEASES}/m1"), &patch)
                    .await
                    .unwrap()
                    .code,
                200
            );
            times.push(started.elapsed());
        }
        println!(
            "{readers} stalled readers: the agent renews {} times in 10 s, a renewal takes {:?}; the agent has {} MiB, the control plane {} MiB; small GET {:?}",
            renewals().await - before,
            times.select_nth_unstable(50).1,
            fleet.agents[0].process().resident() >> 20,
            fleet.control_plane.process().resident() >> 20,
            compare([&direct, &proxied], &pod, 101).await
        );
    }
}
