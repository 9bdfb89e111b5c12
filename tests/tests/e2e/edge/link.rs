//! What crosses an agent's link.

use std::time::Duration;

use evenkeel_tests::harness::{Shape, eventually};
use serde_json::json;

use super::{DOWN, config_map, deliver, noise, shop};
use crate::e2e::ARRIVES;

const CLUSTER: &str = "/cluster.karmada.io/v1alpha1/clusters/m1";

#[tokio::test(flavor = "multi_thread")]
async fn a_work_crosses_the_link_once_for_each_change_and_not_for_a_restart() {
    const SIZE: u64 = 400_000;
    let (mut fleet, link) = shop().await;
    let before = link.bytes();
    deliver(&fleet, "large", &noise(SIZE)).await;
    let created = link.bytes();
    fleet
        .hub
        .patch(
            "v1/configmaps/large",
            json!({"metadata": {"labels": {"a": "b"}}}),
        )
        .await;
    fleet.m[0]
        .wait_for_value("v1/configmaps/large", "/metadata/labels/a", "b")
        .await;
    deliver(&fleet, "after-the-change", "").await;
    let changed = link.bytes();
    fleet.agents[0].restart();
    deliver(&fleet, "after-the-restart", "").await;
    let restarted = link.bytes();

    assert!(
        (SIZE..SIZE * 12 / 10).contains(&(created - before)),
        "{}",
        created - before
    );
    assert!(changed - created < SIZE * 12 / 10, "{}", changed - created);
    assert!(restarted - changed < SIZE / 5, "{}", restarted - changed);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_work_survives_cuts_lets_small_ones_pass_and_shows_in_status() {
    const SIZE: u64 = 700_000;
    let (fleet, link) = shop().await;
    link.set(at_rate(300));
    let before = link.bytes();
    fleet
        .hub
        .create("v1/configmaps", &config_map("large", &noise(SIZE)))
        .await;
    deliver(&fleet, "small", "").await;
    assert!(fleet.m[0].get("v1/configmaps/large").await.is_null());

    let status = || {
        fleet
            .control_plane
            .try_command(&["status"])
            .unwrap_or_else(|problems| problems)
    };
    eventually("the cluster is behind", ARRIVES, async || {
        let printed = status();
        let is_behind =
            printed.contains("Cluster m1: Behind") && printed.contains("B in 1 Work(s)");
        is_behind.then_some(()).ok_or(printed)
    })
    .await;
    // The Work needs 19 s, so no connection lives long enough for all of it.
    let cutting = async {
        loop {
            link.cut();
            tokio::time::sleep(Duration::from_secs(6)).await;
        }
    };
    tokio::select! {
        () = cutting => {}
        _ = fleet.m[0].wait_for_object("v1/configmaps/large") => {}
    }
    assert!(
        link.bytes() - before < SIZE * 3 / 2,
        "{}",
        link.bytes() - before
    );
    eventually("the cluster has caught up", ARRIVES, async || {
        let printed = status();
        if printed.contains("Behind") {
            Err(printed)
        } else {
            Ok(())
        }
    })
    .await;
}

fn at_rate(kilobits_per_second: u32) -> Shape {
    Shape {
        kilobits_per_second: Some(kilobits_per_second),
        ..Shape::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_stays_in_force_until_the_next_has_arrived_and_a_deleted_one_is_not_fetched() {
    const KEPT: &str = "v1/configmaps/kept";
    let (mut fleet, link) = shop().await;
    deliver(&fleet, "kept", "old").await;
    link.set(at_rate(100));
    fleet
        .hub
        .create("v1/configmaps", &config_map("deleted", &noise(700_000)))
        .await;
    fleet.hub.wait_for_text(CLUSTER, r#"works\":1"#).await;
    fleet
        .hub
        .run("delete configmap deleted --timeout=20s")
        .await;
    fleet
        .hub
        .patch(KEPT, json!({"data": {"text": noise(600_000)}}))
        .await;
    fleet
        .hub
        .wait_until(CLUSTER, "only the edit is awaited", |cluster| {
            cluster.to_string().contains(r#"bytes\":80"#)
        })
        .await;
    link.set(DOWN);
    for is_restarted in [false, true] {
        if is_restarted {
            fleet.agents[0].restart();
        }
        fleet.m[0].run("delete configmap kept --wait=false").await;
        fleet.m[0].wait_for_value(KEPT, "/data/text", "old").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_work_that_changes_faster_than_it_arrives_advances() {
    const HOT: &str = "v1/configmaps/hot";
    let (fleet, link) = shop().await;
    deliver(&fleet, "hot", "first").await;
    link.set(at_rate(500));
    let editing = async {
        loop {
            fleet
                .hub
                .patch(HOT, json!({"data": {"text": noise(200_000)}}))
                .await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        () = editing => {}
        _ = fleet.m[0].wait_until(HOT, "it has an edit", |object| object["data"]["text"] != "first") => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_does_not_count_towards_the_deadline_of_a_rollout() {
    const STAGED: &str = "v1/configmaps/staged";
    let (fleet, link) = shop().await;
    let stages = "stages: [{name: all, labelSelector: {}}], progressDeadline: 10s";
    fleet.hub.apply(&format!("{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: RolloutStrategy, metadata: {{name: s}}, spec: {{{stages}}}}}")).await;
    fleet
        .apply_policy("v1/ConfigMap", "m1", "", "rolloutStrategyName: s")
        .await;
    deliver(&fleet, "staged", "first").await;
    link.set(at_rate(200));
    let text = noise(500_000);
    fleet
        .hub
        .patch(STAGED, json!({"data": {"text": text}}))
        .await;
    let rollout = "rollout.evenkeel.io/v1alpha1/stagedrollouts/staged-configmap";
    fleet.hub.wait_for_text(rollout, "still downloading").await;
    fleet
        .hub
        .wait_for_value(rollout, "/status/stableRevision", 2)
        .await;
    assert_eq!(fleet.m[0].field(STAGED, "/data/text").await, text);
}
