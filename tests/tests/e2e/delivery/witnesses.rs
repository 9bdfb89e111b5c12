//! The store goes back without any mark, and only the agents can tell.

use std::fs;

use evenkeel_tests::harness::{etcd::Etcd, eventually};

use super::{
    accidents::{wait_for_output, web},
    fixture::{Fleet, IMAGE, SETTLE_TIMEOUT, WEB},
};

const DEPLOYMENT: &str = "apps/v1/Deployment";

async fn deliver(fleet: &Fleet, image: &str) {
    fleet.hub.apply(&web(1, image)).await;
    fleet.m[0].wait_for_value(WEB, IMAGE, image).await;
}

async fn assert_held_until_confirmed(fleet: &Fleet) {
    let control_plane = &fleet.control_plane;
    wait_for_output(
        control_plane,
        &["status", "-A"],
        "web: AwaitingConfirmation",
    )
    .await;
    fleet.m[0].assert_stays(WEB, IMAGE, "web:2").await;
    control_plane.command(&["confirm", "--all"]);
    fleet.m[0].wait_for_value(WEB, IMAGE, "web:1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_the_store_takes_back_no_image_no_revocation_and_no_stop() {
    let mut fleet = Fleet::start(1).await;
    fleet.apply_policy(DEPLOYMENT, "m1", "", "").await;
    deliver(&fleet, "web:1").await;
    let store = fleet.control_plane.data_dir().join("store.redb");
    let copy = fleet.control_plane.folder.path().join("copy");
    fleet.control_plane.kill();
    fs::copy(&store, &copy).unwrap();
    fleet.control_plane.restart().await;

    let user =
        fleet
            .control_plane
            .signing_ca()
            .client("bob", &[], evenkeel_tests::ca::Validity::YEAR);
    let bob = fleet.control_plane.endpoint(Some(&user.unwrap()), &["h2"]);
    let wait_for_bob = async |expected: u16| {
        eventually(
            "the revoked user gets the status code",
            SETTLE_TIMEOUT,
            async || {
                let code = bob
                    .once(http::Method::GET, "/api", None)
                    .await
                    .map(|response| response.code.as_u16());
                if code.as_ref().ok() == Some(&expected) {
                    Ok(())
                } else {
                    Err(format!("{code:?}"))
                }
            },
        )
        .await;
    };
    wait_for_bob(200).await;
    fleet.control_plane.command(&["revoke", "--user=bob"]);
    deliver(&fleet, "web:2").await;
    fleet
        .control_plane
        .command(&["pause", "--reason", "a drill"]);
    fleet
        .hub
        .wait_for_text(
            "/cluster.karmada.io/v1alpha1/clusters/m1",
            "delivery.evenkeel.io/keepsake",
        )
        .await;
    // The agent has to hear of both.
    fleet.m[0].assert_stays(WEB, IMAGE, "web:2").await;

    fleet.control_plane.kill();
    fs::copy(&copy, &store).unwrap();
    fleet.control_plane.restart().await;
    wait_for_bob(401).await;
    wait_for_output(
        &fleet.control_plane,
        &["status", "-A"],
        "has paused all changes in the fleet: a drill",
    )
    .await;
    fleet.control_plane.command(&["resume"]);
    assert_held_until_confirmed(&fleet).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_of_an_old_store_to_etcd_takes_nothing_back() {
    let etcd = Etcd::start();
    let mut fleet = Fleet::start(1).await;
    fleet.apply_policy(DEPLOYMENT, "m1", "", "").await;
    deliver(&fleet, "web:1").await;
    fleet.control_plane.kill();
    fleet
        .control_plane
        .command(&["migrate", "to-etcd", &etcd.flag()]);
    // The control plane goes on with its old store by mistake.
    fleet.control_plane.restart().await;
    deliver(&fleet, "web:2").await;

    fleet.control_plane.restart_with(&etcd.flag()).await;
    assert_held_until_confirmed(&fleet).await;
    fleet.hub.run("delete deployment web").await;
    fleet.m[0].wait_for_deletion(WEB).await;
}
