//! The CA is rotated while serving, and its expiry is announced.

use std::{sync::Arc, time::Duration};

use evenkeel_tests::{
    harness::{
        Agent, ControlPlane, Folder, Target, Timings, etcd::Etcd, eventually, faketime::FakeTime,
    },
    watch::Watch,
    wire::Endpoint,
};

use super::{SECRETS, assert_contains, code, endpoint_of, start_alone, user_identity};
use crate::e2e::{ARRIVES, JOINS};

async fn wait_for_status(control_plane: &ControlPlane, expected: &str) {
    eventually(expected, JOINS, async || {
        let status = control_plane.command(&["ca", "status"]);
        if status.contains(expected) {
            Ok(())
        } else {
            Err(status)
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_follow_a_rotation_and_stay_ready() {
    let timings = Timings {
        monitor_grace: Duration::from_secs(8),
        threshold: Duration::from_secs(5),
        ..Timings::SHORT
    };
    let mut control_plane = ControlPlane::start_with(timings, &[]).await;
    let (alpha, beta) = tokio::join!(Target::real("alpha", 0), Target::simulated("beta", "eu"));
    let (mut running, mut offline) = (
        Agent::join(&control_plane, &alpha),
        Agent::join(&control_plane, &beta),
    );
    for name in ["alpha", "beta"] {
        control_plane.wait_for_full_status(name, JOINS).await;
    }
    offline.kill();
    let (old_identity, old_admin) = (running.identity(), control_plane.admin_endpoint());
    assert_contains(
        &control_plane.try_command(&["ca", "retire"]).unwrap_err(),
        "no rotation is in progress",
    );

    control_plane.command(&["ca", "rotate"]);
    assert_eq!(
        code(&old_admin, SECRETS).await,
        200,
        "a client that knows only the old CA still connects"
    );
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    let alpha_only =
        "/apis/cluster.karmada.io/v1alpha1/clusters?fieldSelector=metadata.name%3Dalpha";
    let mut changes = Watch::open(&mut connection, alpha_only).await.unwrap();
    wait_for_status(&control_plane, "1 cluster(s) use it:\n  beta").await;
    assert_contains(
        &control_plane.try_command(&["ca", "retire"]).unwrap_err(),
        "such as beta",
    );
    offline.restart();
    wait_for_status(&control_plane, "no cluster uses it").await;
    control_plane.command(&["ca", "retire"]);
    let never_unknown = async {
        while let Some(event) = changes.next().await.unwrap() {
            assert!(
                !event["object"]["status"].to_string().contains("Unknown"),
                "{event}"
            );
        }
    };
    tokio::time::timeout(
        timings.monitor_grace + timings.monitor_period,
        never_unknown,
    )
    .await
    .unwrap_err();
    assert_ne!(
        code(&endpoint_of(&control_plane, &old_identity), "/api").await,
        200
    );

    // Both programs start again from their files, and an old connection hides nothing.
    control_plane.restart().await;
    running.restart();
    running.wait_for_readyz(200, JOINS).await;
    assert_ne!(code(&old_admin, SECRETS).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_replicas_follow_a_rotation() {
    let etcd = Etcd::start();
    let (first, hub) = start_alone(&[&etcd.flag()]).await;
    let (second, _) = start_alone(&[&etcd.flag()]).await;
    hub.grant("alice", "edit").await;
    let old = user_identity(&first, "alice");
    first.command(&["ca", "rotate"]);
    let new = user_identity(&first, "alice");
    for (step, expected) in [("status", [true, true]), ("retire", [false, true])] {
        first.command(&["ca", step]);
        eventually(
            "the other replica trusts the same CAs",
            ARRIVES,
            async || {
                let mut accepted = Vec::new();
                for identity in [&old, &new] {
                    let tls = Arc::clone(&endpoint_of(&first, identity).tls);
                    accepted.push(
                        code(
                            &Endpoint {
                                tls,
                                ..second.anonymous()
                            },
                            SECRETS,
                        )
                        .await
                            == 200,
                    );
                }
                if accepted == expected {
                    Ok(())
                } else {
                    Err(format!("{accepted:?}"))
                }
            },
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_control_plane_warns_before_its_ca_expires() {
    let folder = Folder::new();
    let clock = FakeTime::new(folder.path().join("clock"));
    let mut variables = clock.variables();
    // The periodic check sleeps by the monotonic clock, so that has to jump too.
    variables.push(("FAKETIME_DONT_FAKE_MONOTONIC".into(), "0".into()));
    let mut control_plane = ControlPlane::start_with_env(variables, Timings::SHORT, &[]).await;
    let expiry = control_plane
        .metric(r#"evenkeel_certificate_expiration_timestamp_seconds{certificate="ca"}"#)
        .await;
    let days = (expiry - evenkeel_tests::clock::now().as_duration().as_secs_f64()) / 86_400.0;
    assert!((3600.0..3700.0).contains(&days), "{days}");
    clock.set("+3600d");
    control_plane
        .process()
        .wait_for_log("the certificate authority expires within four months")
        .await;
}
