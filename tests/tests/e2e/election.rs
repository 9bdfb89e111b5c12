//! Two replicas of the agent, as the manifest runs them, of which one is active.

use std::time::Duration;

use evenkeel_tests::harness::{Timings, eventually, free_port, throughout};
use serde_json::json;

use super::{ARRIVES, JOINS, in_cluster::Installation};

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_takes_over_within_the_grace_period_and_never_acts_beside_another() {
    let mut installed = Installation::with_timings(Timings::DEFAULT, str::to_owned).await;
    let mut second = installed.start_replica(None).await;
    second.process().wait_for_log("standing by").await;
    second.wait_for_readyz(200, JOINS).await;
    assert!(!second.process().log().contains("cluster registered"));

    // The leader's node hangs.
    installed.agent.process().signal("STOP");
    let control_plane = &installed.control_plane;
    let stays_ready = async |seconds| {
        let is_ready = async || match control_plane.readiness("alpha").await? {
            (status, _) if status == "True" => Ok(()),
            other => Err(format!("{other:?}")),
        };
        throughout("Ready stays True", Duration::from_secs(seconds), is_ready).await;
    };
    stays_ready(8).await;
    assert!(!second.process().log().contains("elected as the leader"));
    stays_ready(40).await;
    installed.agent.process().signal("CONT");
    let ended = eventually("the former leader stops", ARRIVES, async || {
        installed.agent.process().exit_status().ok_or("it runs")
    });
    assert!(!ended.await.success());
    installed.agent.restart();
    installed.agent.wait_for_readyz(200, JOINS).await;

    // A pod from a manifest without an election acts on its own, so no replica leads while it runs.
    let pods = format!("/api/v1/namespaces/{}/pods", installed.agent_namespace);
    let context = json!({"runAsNonRoot": true, "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"}});
    let old = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "old", "labels": {"app.kubernetes.io/name": "evenkeel-agent"}},
        "spec": {"serviceAccountName": "evenkeel-agent", "containers": [{"name": "agent", "image": "agent", "securityContext": context}]}});
    let (objects, path) = (&installed.objects, format!("{pods}/old"));
    objects.create(&pods, &old).await.unwrap();
    eventually("the pod runs", ARRIVES, async || {
        let pod = objects.get(&path).await.unwrap().unwrap();
        (pod["status"]["phase"] == "Running")
            .then_some(())
            .ok_or(pod["status"].to_string())
    })
    .await;
    assert!(second.process().terminate(ARRIVES).await.success());
    installed
        .agent
        .process()
        .wait_for_log(r#""leader":"old""#)
        .await;
    objects.delete(&path, "Background").await.unwrap();
    eventually("the standby leads", ARRIVES, async || {
        let (_, checks) = installed.agent.health("/readyz?verbose").await?;
        checks
            .contains("[+]registration")
            .then_some(())
            .ok_or(checks)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_cannot_reach_the_control_plane_is_not_ready_and_hands_over() {
    let mut installed = Installation::with_timings(Timings::DEFAULT, str::to_owned).await;
    let closed = format!("https://127.0.0.1:{}", free_port());
    let mut cut_off = installed.start_replica(Some(&closed)).await;
    cut_off.process().wait_for_log("could not take over").await;
    let (code, checks) = cut_off.health("/readyz").await.unwrap();
    assert!(
        code != 200 && checks.contains("failed to reach the control plane"),
        "{checks}"
    );

    installed.agent.process().terminate(ARRIVES).await;
    cut_off
        .process()
        .wait_for_log("elected as the leader")
        .await;
    let mut healthy = installed.start_replica(None).await;
    healthy
        .process()
        .wait_for_log("elected as the leader")
        .await;
    assert!(cut_off.process().log().contains("handing over"));
}
