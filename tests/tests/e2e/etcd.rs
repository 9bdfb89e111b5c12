//! etcd as operators run it: with a user for one prefix and JWT tokens, or restored from a snapshot.

use std::time::Duration;

use evenkeel_tests::harness::{ControlPlane, Folder, Timings, etcd::Etcd, eventually};
use futures::future::join_all;
use http::Method;
use serde_json::json;

use crate::e2e::ARRIVES;

async fn create(control_plane: &ControlPlane) -> u16 {
    let map = json!({"metadata": {"generateName": "c-"}});
    let response = control_plane
        .admin_endpoint()
        .once(
            Method::POST,
            "/api/v1/namespaces/default/configmaps",
            Some(&map),
        )
        .await;
    response.map_or(0, |response| response.code.as_u16())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_for_one_prefix_outlasts_outdated_and_expired_jwt_tokens() {
    let files = Folder::new();
    let (secret, password) = (
        files.write("jwt", "0123456789abcdef0123456789abcdef"),
        files.write("password", "fleet"),
    );
    let etcd = Etcd::start_with(&[
        &format!(
            "--auth-token=jwt,priv-key={},sign-method=HS256,ttl=3s",
            secret.display()
        ),
        "--bcrypt-cost=4",
    ]);
    for command in [
        "user add root:root",
        "user add fleet:fleet",
        "role add fleet",
        "role grant-permission fleet --prefix readwrite /evenkeel/",
        "user grant-role fleet fleet",
        "auth enable",
    ] {
        etcd.ctl(&command.split(' ').collect::<Vec<_>>()).unwrap();
    }
    let flags = [
        &etcd.flag(),
        "--etcd-user=fleet",
        &format!("--etcd-password-file={}", password.display()),
    ];
    let mut control_plane = ControlPlane::start_with(Timings::SHORT, &flags).await;
    for round in 0..8 {
        // The first rounds outdate the token, and during the others it expires.
        if round < 3 {
            etcd.ctl(&["--user=root:root", "user", "add", &format!("user{round}:x")])
                .unwrap();
        }
        assert_eq!(
            join_all((0..8).map(|_| create(&control_plane))).await,
            [201; 8],
            "round {round}"
        );
        tokio::time::sleep(Duration::from_millis(700)).await;
    }
    assert!(control_plane.metric("evenkeel_leader").await > 0.5);

    // Newer versions of etcd let only root compact, which must be reported at the start.
    let is_denied = etcd
        .ctl(&["--user=fleet:fleet", "compact", "1"])
        .is_err_and(|error| error.contains("permission denied"));
    assert_eq!(
        control_plane
            .process()
            .log()
            .contains("does not let this user compact"),
        is_denied
    );
    assert_eq!(
        control_plane
            .metric("evenkeel_store_failed_compactions_total")
            .await
            > 0.5,
        is_denied
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_stops_when_etcd_goes_back_in_time() {
    let mut etcd = Etcd::start();
    let mut control_plane = ControlPlane::start_with(Timings::SHORT, &[&etcd.flag()]).await;
    assert_eq!(create(&control_plane).await, 201);
    etcd.members[0].restart_empty();
    let status = eventually("the replica exits", ARRIVES, async || {
        control_plane.process().exit_status().ok_or("it runs")
    })
    .await;
    assert!(
        !status.success()
            && control_plane
                .process()
                .log()
                .contains("etcd was restored or replaced")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_on_a_new_etcd_is_not_ready_before_the_system_objects_exist() {
    let etcd = Etcd::start();
    // This key stands for a first leader that died before it had created anything.
    let granted = etcd.ctl(&["lease", "grant", "4"]).unwrap();
    let lease = format!("--lease={}", granted.split(' ').nth(1).unwrap());
    etcd.ctl(&["put", &lease, "/evenkeel/leader", "dead:6443"])
        .unwrap();
    let control_plane = ControlPlane::start_with(Timings::SHORT, &[&etcd.flag()]).await;
    assert_eq!(create(&control_plane).await, 201);
}
