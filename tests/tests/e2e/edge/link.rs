//! What crosses an agent's link.

use std::time::Duration;

use evenkeel_tests::harness::{Shape, eventually};
use serde_json::json;

use super::{config_map, deliver, noise, shop};
use crate::e2e::ARRIVES;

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
    link.set(Shape {
        kilobits_per_second: Some(300),
        ..Shape::default()
    });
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
