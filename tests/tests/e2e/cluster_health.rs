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

async fn joined(name: &str) -> (ControlPlane, Target, Agent) {
    let control_plane = ControlPlane::start().await;
    let member = Target::breakable(name).await;
    let agent = Agent::join(&control_plane, &member);
    control_plane.turns(name, "True", JOINS).await;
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

pub async fn tainted(control_plane: &ControlPlane, cluster: &str, expected: &[&str]) {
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
async fn a_stopped_agent_turns_its_cluster_unknown_within_bounds_and_a_started_one_true() {
    let (control_plane, _member, mut agent) = joined("alpha").await;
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
    let bound = timings.monitor_grace + timings.monitor_period + SLACK;
    let reason = control_plane
        .turns("alpha", "Unknown", bound.saturating_sub(killed.elapsed()))
        .await;
    assert_eq!(reason, "ClusterStatusUnknown");
    tainted(
        &control_plane,
        "alpha",
        &["cluster.karmada.io/unreachable:NoSchedule"],
    )
    .await;

    agent.start_again();
    // The cluster was unreachable, not unhealthy, so the first heartbeat makes it Ready without waiting for the threshold.
    let reason = control_plane.turns("alpha", "True", JOINS).await;
    assert_eq!(reason, "ClusterReady");
    tainted(&control_plane, "alpha", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silence_is_told_once_and_a_restart_does_not_move_its_beginning() {
    let (mut control_plane, _member, mut agent) = joined("alpha").await;
    let timings = control_plane.timings;
    let never = objects::cluster("never", 0);
    let endpoint = control_plane.admin_endpoint();
    let made = endpoint.once(http::Method::POST, CLUSTERS, Some(&never));
    assert!(made.await.unwrap().code.is_success());
    agent.kill();
    let bound = timings.startup_grace + timings.monitor_period + SLACK;
    control_plane.turns("alpha", "Unknown", bound).await;
    let reason = control_plane.turns("never", "Unknown", bound).await;
    assert_eq!(reason, "ClusterStatusNeverUpdated");

    let told = async |control_plane: &ControlPlane| {
        let events = "/api/v1/events?fieldSelector=involvedObject.name%3Dalpha,reason%3DClusterStatusUnknown";
        let events = control_plane.object(events).await?["items"].take();
        let mut cluster = control_plane.object(&format!("{CLUSTERS}/alpha")).await?;
        match events.as_array().map(Vec::len) {
            Some(1) => Ok((events, cluster["status"]["conditions"].take())),
            _ => Err(events.to_string()),
        }
    };
    let before = eventually("one event is recorded", SLACK, async || {
        told(&control_plane).await
    })
    .await;
    control_plane.kill();
    control_plane.start_again().await;
    throughout(
        "the event and the conditions are unchanged",
        timings.monitor_grace * 2,
        async || {
            let now = told(&control_plane).await?;
            (now == before)
                .then_some(())
                .ok_or_else(|| format!("{now:?} after {before:?}"))
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_answers_500_is_not_ready_and_one_that_does_not_answer_is_not_reachable() {
    let (control_plane, member, _agent) = joined("alpha").await;
    let switches = member.switches();
    let bound =
        control_plane.timings.threshold + control_plane.timings.status_frequency * 3 + SLACK;

    switches.fail(&["etcd"]).unwrap();
    assert_eq!(
        control_plane.turns("alpha", "False", bound).await,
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
    tainted(
        &control_plane,
        "alpha",
        &["cluster.karmada.io/not-ready:NoSchedule"],
    )
    .await;

    switches.fail(&[]).unwrap();
    control_plane.turns("alpha", "True", bound).await;
    tainted(&control_plane, "alpha", &[]).await;

    for network in [Network::Hang, Network::Refuse] {
        switches.change(|state| state.network = network).unwrap();
        assert_eq!(
            control_plane.turns("alpha", "False", bound).await,
            "ClusterNotReachable",
            "{network:?}"
        );
        switches
            .change(|state| state.network = Network::Open)
            .unwrap();
        control_plane.turns("alpha", "True", bound).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_trouble_is_not_published() {
    let (control_plane, member, _agent) = joined("alpha").await;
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
    let (mut control_plane, _member, agent) = joined("alpha").await;
    let revision = |object: &serde_json::Value| {
        object["metadata"]["resourceVersion"]
            .as_str()
            .and_then(|text| text.parse::<u64>().ok())
    };
    let path = "/apis/cluster.karmada.io/v1alpha1/clusters/alpha";
    for _ in 0..2 {
        let before = control_plane.object(path).await.unwrap();
        control_plane.kill();
        control_plane.start_again().await;
        let span = control_plane.timings.monitor_grace * 2;
        throughout("Ready stays True", span, async || {
            match control_plane.readiness("alpha").await? {
                (status, _) if status == "True" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
        agent.answers(200, JOINS).await;
        let after = control_plane.object(path).await.unwrap();
        assert!(revision(&after) >= revision(&before), "{before} {after}");
        assert_eq!(after["metadata"]["uid"], before["metadata"]["uid"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_loses_the_control_plane_says_so() {
    let (mut control_plane, _member, agent) = joined("alpha").await;
    agent.answers(200, JOINS).await;
    control_plane.kill();
    agent.answers(503, JOINS).await;
    let (_, why) = agent.health("/readyz?verbose").await.unwrap();
    assert!(
        why.contains("control plane") || why.contains("control-plane"),
        "{why}"
    );
    assert_eq!(agent.health("/healthz").await.unwrap().0, 200);
    control_plane.start_again().await;
    agent.answers(200, JOINS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_control_plane_charges_its_pause_to_nobody() {
    let (mut control_plane, _member, _agent) = joined("alpha").await;
    let grace = control_plane.timings.monitor_grace;
    control_plane.process().signal("STOP");
    let mut deaf = control_plane.anonymous();
    deaf.deadline = Duration::from_millis(500);
    throughout(
        "the paused process does not respond",
        grace * 2,
        async || match deaf.once(http::Method::GET, "/healthz", None).await {
            Err(_) => Ok(()),
            Ok(answer) => Err(format!("it responded with {}", answer.code)),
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
