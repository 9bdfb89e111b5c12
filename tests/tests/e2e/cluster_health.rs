//! Cluster health: the Ready condition and taints follow failures within the configured time, without false alarms.

use std::time::Duration;

use evenkeel_tests::{
    fleet::objects::{self, CLUSTERS},
    harness::{Agent, ControlPlane, Target, eventually, throughout},
    member::front::Network,
};
use tokio::time::Instant;

use crate::e2e::JOINS;

/// Extra time that a busy machine gets on top of each deadline.
const SLACK: Duration = Duration::from_secs(6);

async fn start_with_member(name: &str) -> (ControlPlane, Target, Agent) {
    let control_plane = ControlPlane::start().await;
    let member = Target::breakable(name).await;
    let agent = Agent::join(&control_plane, &member);
    control_plane
        .wait_for_ready_status(name, "True", JOINS)
        .await;
    (control_plane, member, agent)
}

async fn taints(control_plane: &ControlPlane, cluster: &str) -> Result<Vec<String>, String> {
    let object = control_plane
        .object(&format!(
            "/apis/cluster.karmada.io/v1alpha1/clusters/{cluster}"
        ))
        .await?;
    let taints = object["spec"]["taints"].as_array().into_iter().flatten();
    Ok(taints
        .map(|taint| {
            format!(
                "{}:{}",
                taint["key"].as_str().unwrap_or_default(),
                taint["effect"].as_str().unwrap_or_default()
            )
        })
        .collect())
}

pub async fn wait_for_taints(control_plane: &ControlPlane, cluster: &str, expected: &[&str]) {
    eventually(
        &format!("the taints of {cluster} are {expected:?}"),
        Duration::from_secs(10),
        async || {
            let taints = taints(control_plane, cluster).await?;
            if taints == expected {
                Ok(())
            } else {
                Err(format!("{taints:?}"))
            }
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_turns_unknown_in_time_when_its_agent_stops_and_ready_when_it_restarts() {
    let (control_plane, _member, mut agent) = start_with_member("alpha").await;
    let timings = control_plane.timings;
    agent.kill();
    let killed = Instant::now();
    // The agent renewed its Lease at most one interval before it was killed.
    let interval = timings.lease_duration / 4;
    throughout(
        "Ready stays True for the grace period",
        timings.monitor_grace.saturating_sub(interval * 2),
        async || match control_plane.readiness("alpha").await? {
            (status, _) if status == "True" => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await;
    let deadline = timings.monitor_grace + timings.monitor_period + SLACK;
    let reason = control_plane
        .wait_for_ready_status(
            "alpha",
            "Unknown",
            deadline.saturating_sub(killed.elapsed()),
        )
        .await;
    assert_eq!(reason, "ClusterStatusUnknown");
    wait_for_taints(
        &control_plane,
        "alpha",
        &[
            "cluster.karmada.io/unreachable:NoSchedule",
            "cluster.karmada.io/unreachable:NoExecute",
        ],
    )
    .await;

    agent.restart();
    // The cluster was unreachable, not unhealthy, so the first heartbeat makes it Ready without waiting for the threshold.
    let reason = control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    assert_eq!(reason, "ClusterReady");
    wait_for_taints(&control_plane, "alpha", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missed_heartbeats_record_one_event_and_a_restart_keeps_the_transition_time() {
    let (mut control_plane, _member, mut agent) = start_with_member("alpha").await;
    let timings = control_plane.timings;
    let never = objects::cluster("never", 0);
    let endpoint = control_plane.admin_endpoint();
    let created = endpoint.once(http::Method::POST, CLUSTERS, Some(&never));
    assert!(created.await.unwrap().code.is_success());
    agent.kill();
    let deadline = timings.startup_grace + timings.monitor_period + SLACK;
    control_plane
        .wait_for_ready_status("alpha", "Unknown", deadline)
        .await;
    let reason = control_plane
        .wait_for_ready_status("never", "Unknown", deadline)
        .await;
    assert_eq!(reason, "ClusterStatusNeverUpdated");

    let event_and_conditions = async |control_plane: &ControlPlane| {
        let events = "/api/v1/events?fieldSelector=involvedObject.name%3Dalpha,reason%3DClusterStatusUnknown";
        let events = control_plane.object(events).await?["items"].take();
        let mut cluster = control_plane.object(&format!("{CLUSTERS}/alpha")).await?;
        match events.as_array().map(Vec::len) {
            Some(1) => Ok((events, cluster["status"]["conditions"].take())),
            _ => Err(events.to_string()),
        }
    };
    let before = eventually("one event is recorded", SLACK, async || {
        event_and_conditions(&control_plane).await
    })
    .await;
    control_plane.kill();
    control_plane.restart().await;
    throughout(
        "the event and the conditions are unchanged",
        timings.monitor_grace * 2,
        async || {
            let now = event_and_conditions(&control_plane).await?;
            (now == before)
                .then_some(())
                .ok_or_else(|| format!("{now:?} after {before:?}"))
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_returns_500_is_not_ready_and_an_unresponsive_one_is_not_reachable() {
    let (control_plane, member, _agent) = start_with_member("alpha").await;
    let switches = member.switches();
    let deadline =
        control_plane.timings.threshold + control_plane.timings.status_frequency * 3 + SLACK;

    switches.fail(&["etcd"]).unwrap();
    assert_eq!(
        control_plane
            .wait_for_ready_status("alpha", "False", deadline)
            .await,
        "ClusterNotReady"
    );
    let cluster = control_plane
        .object("/apis/cluster.karmada.io/v1alpha1/clusters/alpha")
        .await
        .unwrap();
    let conditions = cluster["status"]["conditions"].to_string();
    assert!(
        conditions.contains("etcd") && conditions.contains("500"),
        "{conditions}"
    );
    wait_for_taints(
        &control_plane,
        "alpha",
        &[
            "cluster.karmada.io/not-ready:NoSchedule",
            "cluster.karmada.io/not-ready:NoExecute",
        ],
    )
    .await;

    switches.fail(&[]).unwrap();
    control_plane
        .wait_for_ready_status("alpha", "True", deadline)
        .await;
    wait_for_taints(&control_plane, "alpha", &[]).await;

    for network in [Network::Hang, Network::Refuse] {
        switches.change(|state| state.network = network).unwrap();
        assert_eq!(
            control_plane
                .wait_for_ready_status("alpha", "False", deadline)
                .await,
            "ClusterNotReachable",
            "{network:?}"
        );
        switches
            .change(|state| state.network = Network::Open)
            .unwrap();
        control_plane
            .wait_for_ready_status("alpha", "True", deadline)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_shorter_than_the_threshold_leaves_the_cluster_ready() {
    let (control_plane, member, _agent) = start_with_member("alpha").await;
    let timings = control_plane.timings;
    member.switches().fail(&["informer-sync"]).unwrap();
    eventually(
        "the failure is reported as pending",
        timings.threshold,
        async || {
            let cluster = control_plane
                .object("/apis/cluster.karmada.io/v1alpha1/clusters/alpha")
                .await?;
            let conditions = cluster["status"]["conditions"].to_string();
            if conditions.contains("unhealthy") {
                Ok(())
            } else {
                Err(conditions)
            }
        },
    )
    .await;
    member.switches().fail(&[]).unwrap();
    throughout(
        "Ready stays True",
        timings.threshold * 2,
        async || match control_plane.readiness("alpha").await? {
            (status, _) if status == "True" => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_of_the_control_plane_turns_nothing_unknown() {
    let (mut control_plane, _member, agent) = start_with_member("alpha").await;
    let revision = |object: &serde_json::Value| {
        object["metadata"]["resourceVersion"]
            .as_str()
            .and_then(|text| text.parse::<u64>().ok())
    };
    let path = "/apis/cluster.karmada.io/v1alpha1/clusters/alpha";
    for _ in 0..2 {
        let before = control_plane.object(path).await.unwrap();
        control_plane.kill();
        control_plane.restart().await;
        let span = control_plane.timings.monitor_grace * 2;
        throughout("Ready stays True", span, async || {
            match control_plane.readiness("alpha").await? {
                (status, _) if status == "True" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
        agent.wait_for_readyz(200, JOINS).await;
        let after = control_plane.object(path).await.unwrap();
        assert!(revision(&after) >= revision(&before), "{before} {after}");
        assert_eq!(after["metadata"]["uid"], before["metadata"]["uid"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_loses_the_control_plane_fails_its_readiness_check() {
    let (mut control_plane, _member, agent) = start_with_member("alpha").await;
    agent.wait_for_readyz(200, JOINS).await;
    control_plane.kill();
    agent.wait_for_readyz(503, JOINS).await;
    let (_, why) = agent.health("/readyz?verbose").await.unwrap();
    assert!(
        why.contains("control plane") || why.contains("control-plane"),
        "{why}"
    );
    assert_eq!(agent.health("/healthz").await.unwrap().0, 200);
    control_plane.restart().await;
    agent.wait_for_readyz(200, JOINS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_of_the_control_plane_does_not_count_as_missed_heartbeats() {
    let (mut control_plane, _member, _agent) = start_with_member("alpha").await;
    let grace = control_plane.timings.monitor_grace;
    control_plane.process().signal("STOP");
    let mut impatient = control_plane.anonymous();
    impatient.deadline = Duration::from_millis(500);
    throughout(
        "the paused process does not respond",
        grace * 2,
        async || match impatient.once(http::Method::GET, "/healthz", None).await {
            Err(_) => Ok(()),
            Ok(response) => Err(format!("it responded with {}", response.code)),
        },
    )
    .await;
    control_plane.process().signal("CONT");
    throughout("Ready stays True", grace, async || {
        match control_plane.readiness("alpha").await? {
            (status, _) if status == "True" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}
