//! Agents and replicas that are away, limits, and an HTTP proxy on the way.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use evenkeel_tests::harness::{Agent, ControlPlane, Target, Timings, etcd::Etcd};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};

use super::{PROXY, Person, wait_for_metric};
use crate::e2e::{JOINS, delivery::fixture::Fleet};

#[tokio::test(flavor = "multi_thread")]
async fn the_error_says_what_is_wrong_with_the_agent() {
    let mut fleet = Fleet::with_flags(1, &["--max-proxy-streams-per-identity=8"]).await;
    fleet.run_web("m1").await;
    let (admin, version) = (fleet.person(""), format!("get --raw {PROXY}/version"));
    let client = fleet.control_plane.client().await;
    let watch = || {
        client.send(
            http::Request::get(format!("{PROXY}/api/v1/nodes?watch=true&resourceVersion=0"))
                .body(Vec::new().into())
                .unwrap(),
        )
    };
    let open = futures::future::try_join_all((0..8).map(|_| watch()))
        .await
        .unwrap();
    assert!(
        open.iter().all(|response| response.status() == 200),
        "{open:?}"
    );
    wait_for_metric(&fleet.control_plane, "evenkeel_proxy_streams", 8).await;
    let rejected = fleet
        .control_plane
        .admin_endpoint()
        .once(http::Method::GET, &format!("{PROXY}/version"), None)
        .await
        .unwrap();
    assert_eq!(rejected.code, 429);
    drop(open);
    wait_for_metric(&fleet.control_plane, "evenkeel_proxy_streams", 0).await;

    let (mut logs, exec) = (
        admin.start("--context=m1 logs -f deploy/web"),
        admin.start("--context=m1 exec -i deploy/web -- cat"),
    );
    logs.line_with(&["tick"]).await;
    wait_for_metric(&fleet.control_plane, "evenkeel_proxy_streams", 2).await;
    fleet.agents[0].kill();
    assert!(
        !logs.ends().await,
        "a log that broke off must not look complete"
    );
    exec.ends().await;
    for metric in ["evenkeel_proxy_streams", "evenkeel_proxy_tunnels"] {
        wait_for_metric(&fleet.control_plane, metric, 0).await;
    }
    admin
        .sees(
            &version,
            "the agent of cluster m1 is unreachable: the cluster's state has been Unknown since",
        )
        .await;
    fleet.agents[0].restart();
    admin.sees(&version, "gitVersion").await;

    fleet.hub.apply("{apiVersion: cluster.karmada.io/v1alpha1, kind: Cluster, metadata: {name: old}, spec: {syncMode: Pull}}").await;
    let ready = serde_json::json!({"status": {"conditions": [{"type": "Ready", "status": "True", "reason": "ClusterReady", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
    fleet
        .hub
        .patch("/cluster.karmada.io/v1alpha1/clusters/old/status", ready)
        .await;
    admin
        .sees(&version.replace("m1", "old"), "is too old for the proxy")
        .await;
    let other = Target::real("off", 1).await;
    let _agent = Agent::join_with(&fleet.control_plane, &other, &["--cluster-proxy=false"]);
    admin
        .sees(&version.replace("m1", "off"), "does not allow the proxy")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_reaches_an_agent_that_is_connected_to_another() {
    let etcd = Etcd::start();
    let timings = Timings {
        monitor_grace: std::time::Duration::from_secs(20),
        ..Timings::SHORT
    };
    let first = ControlPlane::start_with(timings, &[&etcd.flag()]).await;
    let mut second = ControlPlane::start_with(timings, &[&etcd.flag()]).await;
    let member = Target::real("m1", 0).await;
    let _agent = Agent::join(&first, &member);
    first.wait_for_full_status("m1", JOINS).await;
    let admin = Person::new(
        &second,
        &format!("--cluster=m1 --server=https://{}", second.address),
    );
    admin.sees("--context=m1 get nodes", "node-0000").await;
    let mut watching = admin.start("--context=m1 get nodes --watch");
    watching.line_with(&["node-0000"]).await;
    wait_for_metric(&second, "evenkeel_proxy_tunnels", 1).await;
    wait_for_metric(&first, "evenkeel_proxy_tunnels", 0).await;
    second.kill();
    watching.ends().await;
    second.restart().await;
    admin.sees("--context=m1 get nodes", "node-0000").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_agent_dials_through_an_http_proxy_with_a_password() {
    let (control_plane, member) = (ControlPlane::start().await, Target::real("m1", 0).await);
    let (listener, tunnels) = (
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        Arc::new(AtomicUsize::new(0)),
    );
    let (proxy, server, counted) = (
        listener.local_addr().unwrap(),
        control_plane.address,
        Arc::clone(&tunnels),
    );
    tokio::spawn(async move {
        loop {
            let (mut client, mut head) = (
                BufReader::new(listener.accept().await.unwrap().0),
                String::new(),
            );
            while client.read_line(&mut head).await.unwrap() > 2 {}
            // These are the credentials ann:p@ss.
            assert!(
                head.starts_with("CONNECT kubernetes.default:443 ")
                    && head.contains("Basic YW5uOnBAc3M="),
                "{head}"
            );
            counted.fetch_add(1, Ordering::Relaxed);
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(server).await?)
                    .await
            });
        }
    });
    // Only the proxy knows where this name of the serving certificate is.
    let mut command =
        std::process::Command::new(evenkeel_tests::harness::process::program("evenkeel-agent"));
    command.args(
        control_plane
            .join_flags_with(&["--cluster-name=m1", "--server=https://kubernetes.default"]),
    );
    command
        .args(control_plane.timings.agent_flags())
        .arg("--health-bind=127.0.0.1:0")
        .env_clear();
    command
        .env("HTTPS_PROXY", format!("http://ann:p%40ss@{proxy}"))
        .env("HOME", control_plane.folder.path());
    command.env(
        "KUBECONFIG",
        format!("/absent:{}", member.kubeconfig.display()),
    );
    let _agent = evenkeel_tests::harness::process::Process::start(
        "agent",
        &mut command,
        &control_plane.folder.path().join("agent.log"),
    )
    .unwrap();
    control_plane.wait_for_full_status("m1", JOINS).await;
    let before = tunnels.load(Ordering::Relaxed);
    Person::new(&control_plane, "--cluster=m1")
        .sees("--context=m1 get nodes", "node-0000")
        .await;
    assert!(before > 0 && tunnels.load(Ordering::Relaxed) > before);
}
