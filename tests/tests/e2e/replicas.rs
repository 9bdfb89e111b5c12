//! High availability: several replicas share one etcd. All serve requests, one is the leader, and losing it disrupts no cluster.

use std::time::Duration;

use evenkeel_tests::{
    harness::{
        Agent, ControlPlane, Link, Target, Timings, etcd::Etcd, eventually, fencing,
        fencing::FencingRecorder, throughout,
    },
    member::front::Network,
};
use http::{Method, StatusCode, header};
use serde_json::json;
use tokio::time::Instant;

use crate::e2e::{ARRIVES, JOINS};

/// The timeout for a leader election on a busy machine. On an idle one it takes 3 to 4 s.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(15);

async fn is_leader(replica: &ControlPlane) -> bool {
    replica.metric("evenkeel_leader").await > 0.5
}

/// Waits until `/readyz?verbose` reports this role for the replica.
async fn wait_for_role(replica: &ControlPlane, role: &str) {
    eventually("/readyz reports the role", ELECTION_TIMEOUT, async || {
        let endpoint = replica.admin_endpoint();
        let output = endpoint.once(Method::GET, "/readyz?verbose", None).await;
        let output = output.map_err(|error| error.to_string())?.text();
        if output.lines().any(|line| line == format!("role: {role}")) {
            Ok(())
        } else {
            Err(output)
        }
    })
    .await;
}

pub async fn wait_for_leadership(replica: &ControlPlane) {
    eventually("the replica is the leader", ELECTION_TIMEOUT, async || {
        if is_leader(replica).await {
            Ok(())
        } else {
            Err("it is not the leader")
        }
    })
    .await;
}

/// Awaits `awaited`, and panics if `check` returns `Err` in the meantime.
async fn assert_while_waiting<T>(
    what: &str,
    check: impl AsyncFn() -> Result<(), String>,
    awaited: impl Future<Output = T>,
) -> T {
    let holds = async {
        while check().await.is_ok() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        check().await
    };
    tokio::select! {
        done = awaited => done,
        broken = holds => panic!("{what}: {broken:?}"),
    }
}

async fn check_ready(replica: &ControlPlane, cluster: &str) -> Result<(), String> {
    let (status, reason) = replica.readiness(cluster).await?;
    if status == "True" {
        Ok(())
    } else {
        Err(format!("{cluster} is {status} ({reason})"))
    }
}

/// Returns the flags that join a member through `first`, with `second` as the fallback server.
fn failover_flags(first: &ControlPlane, second: &ControlPlane, cluster: &str) -> Vec<String> {
    let mut flags = first.join_flags(cluster);
    let [first, second] = [first, second].map(|replica| format!("https://{}", replica.address));
    let at = flags
        .iter()
        .position(|flag| flag == "--server")
        .expect("a server in the agent's command line");
    flags[at + 1] = first;
    flags.push(format!("--fallback-server={second}"));
    flags
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_of_every_replica_stay_ready_across_a_leader_failover() {
    let etcd = Etcd::start();
    let flag = etcd.flag();
    let mut first = ControlPlane::start_with(Timings::SHORT, &[&flag]).await;
    wait_for_leadership(&first).await;
    let second = ControlPlane::start_with(Timings::SHORT, &[&flag]).await;
    assert!(!is_leader(&second).await, "there are two leaders");
    assert_eq!(first.ca_pem(), second.ca_pem());
    wait_for_role(&first, "leader").await;
    wait_for_role(&second, "standby").await;

    // The agents are spread over both replicas.
    let members = [
        Target::start("near").await,
        Target::simulated("far", "eu-west-1").await,
        Target::simulated("silent", "eu-west-1").await,
    ];
    let join = |target: &Target, one: &ControlPlane, two: &ControlPlane| {
        let flags = failover_flags(one, two, &target.name);
        Agent::start(&target.name, &flags, &target.kubeconfig, one, &[])
    };
    let _near = join(&members[0], &first, &second);
    let _far = join(&members[1], &second, &first);
    let mut silent = join(&members[2], &second, &first);
    for member in &members {
        first
            .wait_for_ready_status(&member.name, "True", JOINS)
            .await;
    }

    // The standby relays heartbeats, so the leader can tell which of the standby's agents has stopped.
    silent.kill();
    Box::pin(assert_while_waiting(
        "the standby's cluster stays Ready",
        async || check_ready(&first, "far").await,
        first.wait_for_ready_status("silent", "Unknown", ARRIVES),
    ))
    .await;

    // When the leader dies, the standby takes over and serves the agents of both.
    let died = Instant::now();
    first.kill();
    wait_for_leadership(&second).await;
    eprintln!("the standby became the leader after {:?}", died.elapsed());
    silent.restart();
    Box::pin(assert_while_waiting(
        "clusters stay Ready after the leader dies",
        async || {
            check_ready(&second, "near").await?;
            check_ready(&second, "far").await
        },
        second.wait_for_ready_status("silent", "True", JOINS),
    ))
    .await;

    // The new leader also detects missed heartbeats of an agent that it first served as a standby.
    silent.kill();
    second
        .wait_for_ready_status("silent", "Unknown", ARRIVES)
        .await;

    // The old leader restarts as a standby, and serves the current state.
    first.restart().await;
    assert!(!is_leader(&first).await);
    assert_eq!(
        first.readiness("near").await.map(|ready| ready.0),
        Ok("True".to_owned())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_migrates_to_etcd_and_back_and_keeps_its_agents() {
    let etcd = Etcd::start();
    let mut control_plane = ControlPlane::start().await;
    let member = Target::simulated("moved", "eu-west-1").await;
    let _agent = Agent::join(&control_plane, &member);
    control_plane
        .wait_for_ready_status("moved", "True", JOINS)
        .await;
    let stopped = control_plane.process().terminate(ARRIVES).await;
    assert!(stopped.success(), "{stopped}");

    let flag = etcd.flag();
    let output = control_plane.command(&["migrate", "to-etcd", &flag]);
    assert!(output.contains("sha256"), "{output}");
    control_plane.restart_with(&flag).await;
    wait_for_leadership(&control_plane).await;
    // The cluster was migrated, and its agent connects with its existing certificate.
    control_plane.wait_for_full_status("moved", JOINS).await;
    let kubectl = control_plane.kubectl();
    let shown = kubectl.ok(&["get", "cluster", "moved"]).await;
    assert!(shown.contains("True"), "{shown}");

    let stopped = control_plane.process().terminate(ARRIVES).await;
    assert!(stopped.success(), "{stopped}");
    // Remove the embedded store, which the first migration left in place.
    std::fs::remove_file(control_plane.data_dir().join("store.redb")).unwrap();
    let output = control_plane.command(&["migrate", "from-etcd", &flag]);
    assert!(output.contains("sha256"), "{output}");
    drop(etcd);
    control_plane.restart_without(&flag).await;
    throughout(
        "the cluster stays Ready",
        control_plane.timings.monitor_grace * 2,
        async || check_ready(&control_plane, "moved").await,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_stopped_hands_over_at_once() {
    let etcd = Etcd::start();
    let flag = etcd.flag();
    let mut first = ControlPlane::start_with(Timings::SHORT, &[&flag]).await;
    wait_for_leadership(&first).await;
    let second = ControlPlane::start_with(Timings::SHORT, &[&flag]).await;
    let status = first.process().terminate(Duration::from_secs(30)).await;
    assert!(status.success(), "{status}");
    wait_for_leadership(&second).await;
    let log = second.folder.path().join("control-plane.log");
    let log = std::fs::read_to_string(log).expect("a log");
    assert!(log.contains("standing by"), "{log}");
}

/// A deposed leader must not overwrite the new leader's state, such as the last heartbeat times.
#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_writes_nothing_after_a_pause() {
    let flags = fencing::request_log_flags();
    let etcd = Etcd::start_with(&flags);
    let flag = etcd.flag();
    let mut first = ControlPlane::start_with(Timings::SHORT, &[&flag]).await;
    wait_for_leadership(&first).await;
    let second = ControlPlane::start_with(Timings::SHORT, &[&flag]).await;
    let member = Target::simulated("here", "eu-west-1").await;
    let flags = failover_flags(&second, &first, "here");
    let _agent = Agent::start("here", &flags, &member.kubeconfig, &second, &[]);
    first.wait_for_ready_status("here", "True", JOINS).await;

    let kubectl = second.kubectl();
    kubectl.ok(&["create", "namespace", "old"]).await;

    let record = FencingRecorder::start(&etcd);
    first.process().signal("STOP");
    wait_for_leadership(&second).await;
    // Give work to any replica that believes it is the leader.
    kubectl.ok(&["delete", "namespace", "old"]).await;
    first.process().signal("CONT");
    eventually("the old leader steps down", ELECTION_TIMEOUT, async || {
        let log = first.folder.path().join("control-plane.log");
        let log = std::fs::read_to_string(log).unwrap_or_default();
        let stepped_down = log.contains("the leadership is lost") && !is_leader(&first).await;
        stepped_down.then_some(()).ok_or("it is still the leader")
    })
    .await;
    let report = record.end(&etcd).await;
    assert_eq!(report.terms, 1, "{report:?}");
    assert!(report.fenced > 0, "{report:?}");
    assert_eq!(report.stale, [""; 0]);
    assert_eq!(report.unfenced, [""; 0]);
}

/// While etcd is over its quota, consistent reads must work, a replica must be able to start, and the clusters of its agents
/// must not turn Unknown.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_etcd_leaves_clusters_ready_and_replicas_serving_reads() {
    let mut etcd = Etcd::start_with(&["--quota-backend-bytes=16777216"]);
    let flag = etcd.flag();
    let first = ControlPlane::start_with(Timings::SHORT, &[&flag]).await;
    wait_for_leadership(&first).await;
    let mut second = ControlPlane::start_with(Timings::SHORT, &[&flag]).await;
    let member = Target::simulated("fed", "eu-west-1").await;
    let flags = failover_flags(&second, &first, "fed");
    let mut agent = Agent::start("fed", &flags, &member.kubeconfig, &second, &[]);
    first.wait_for_ready_status("fed", "True", JOINS).await;

    etcd.fill();
    second.restart().await;
    // A restarted agent connects to its primary server, the restarted replica.
    agent.restart();
    let maps = "/api/v1/namespaces/default/configmaps";
    let map = json!({"metadata": {"name": "late"}});
    for replica in [&first, &second] {
        let mut connection = replica.admin_endpoint().connect().await.expect("connected");
        let listed = connection.get(maps).await.expect("a response");
        assert_eq!(listed.code, StatusCode::OK, "{}", listed.text());
        let rejected = connection.post(maps, &map).await.expect("a response");
        assert_eq!(rejected.code, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(rejected.headers[header::RETRY_AFTER], "1");
        let why = rejected.text();
        assert!(why.contains("database space exceeded"), "{why}");
        eventually(
            "the replica says that it takes no writes",
            JOINS,
            async || {
                let writable = replica.try_metric("evenkeel_store_writable").await?;
                if writable < 1.0 {
                    Ok(())
                } else {
                    Err("it is writable".to_owned())
                }
            },
        )
        .await;
    }
    let span = Timings::SHORT.monitor_grace * 2;
    let is_ready = async || check_ready(&first, "fed").await;
    throughout("the cluster stays Ready", span, is_ready).await;
    etcd.free_space();
    throughout("the cluster stays Ready afterwards", span, is_ready).await;
    let mut connection = second.admin_endpoint().connect().await.expect("connected");
    let created = connection.post(maps, &map).await.expect("a response");
    assert_eq!(created.code, StatusCode::CREATED, "{}", created.text());
}

/// If the replica kept its agents, their clusters would turn Unknown although another replica could receive their heartbeats.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_is_cut_off_from_etcd_makes_its_agents_fail_over() {
    let etcd = Etcd::start();
    let timings = Timings {
        monitor_grace: Duration::from_secs(12),
        lease_duration: Duration::from_secs(12),
        ..Timings::SHORT
    };
    let leader = ControlPlane::start_with(timings, &[&etcd.flag()]).await;
    wait_for_leadership(&leader).await;
    let link = Link::to(etcd.members[0].client).await;
    let store = format!("--store=etcd://{}", link.address);
    let mut lost = ControlPlane::start_with(timings, &[&store]).await;
    let member = Target::simulated("moves", "eu-west-1").await;
    let flags = failover_flags(&lost, &leader, "moves");
    let _agent = Agent::start("moves", &flags, &member.kubeconfig, &lost, &[]);
    leader.wait_for_ready_status("moves", "True", JOINS).await;

    link.set(Network::Hang);
    let span = timings.monitor_grace * 2;
    throughout("the cluster stays Ready", span, async || {
        check_ready(&leader, "moves").await
    })
    .await;
    let response = lost.anonymous().once(Method::GET, "/readyz", None).await;
    let response = response.expect("a response");
    assert!(
        response.text().contains("[-]etcd failed"),
        "{}",
        response.text()
    );
    let lease = "/apis/coordination.k8s.io/v1/namespaces/karmada-cluster/leases/moves";
    let renewal = json!({"spec": {"renewTime": "2026-01-01T00:00:00.000000Z"}});
    let mut connection = lost
        .agent_endpoint("moves")
        .connect()
        .await
        .expect("a connection");
    let rejected = connection.patch(lease, &renewal).await.expect("a response");
    assert_eq!(rejected.code, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(rejected.headers[header::RETRY_AFTER], "1");

    link.set(Network::Open);
    lost.ready().await;
    let accepted = connection.patch(lease, &renewal).await.expect("a response");
    assert_eq!(accepted.code, StatusCode::OK, "{}", accepted.text());
}

/// A replica must not respond from a stale cache. An object that is created through one replica can be read and updated
/// through another immediately.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_through_one_replica_is_immediately_visible_through_another() {
    let etcd = Etcd::start();
    let flag = etcd.flag();
    let first = ControlPlane::start_with(Timings::SHORT, &[&flag]).await;
    let second = ControlPlane::start_with(Timings::SHORT, &[&flag]).await;
    wait_for_leadership(&first).await;
    let mut one = first.admin_endpoint().connect().await.expect("connected");
    let mut two = second.admin_endpoint().connect().await.expect("connected");
    let all = "/api/v1/namespaces/default/configmaps";
    for round in 0..100 {
        let path = format!("{all}/m{round}");
        let map = json!({"metadata": {"name": format!("m{round}")}, "data": {"by": "one"}});
        let created = one.post(all, &map).await.expect("created");
        assert_eq!(created.code, StatusCode::CREATED, "{}", created.text());
        let mut object = created.json().expect("an object");
        if round % 2 == 0 {
            let shown = two.get(&path).await.expect("a response");
            assert_eq!(shown.code, StatusCode::OK, "round {round}");
        }
        object["data"]["by"] = "two".into();
        let updated = two.put(&path, &object).await.expect("a response");
        assert_eq!(updated.code, StatusCode::OK, "{}", updated.text());
        // A replica with a stale cache would take this patch for a no-op.
        let back = json!({"data": {"by": "one"}});
        let patched = one.patch(&path, &back).await.expect("a response");
        assert_eq!(patched.code, StatusCode::OK, "{}", patched.text());
        let listed = two.get(all).await.expect("a list").json().expect("JSON");
        let items = listed["items"].as_array().expect("items");
        let last = items
            .iter()
            .find(|item| item["metadata"]["name"] == map["metadata"]["name"]);
        assert_eq!(last.expect("listed")["data"]["by"], "one", "round {round}");
    }
}
