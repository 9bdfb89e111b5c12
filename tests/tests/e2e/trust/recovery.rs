//! Recovery has no silent step.

use std::fs;

use evenkeel_tests::harness::{Agent, Target, etcd::Etcd};
use http::Method;
use serde_json::json;

use super::{assert_contains, start_alone};
use crate::e2e::{JOINS, delivery::fixture::ApiServer};

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_that_lost_its_store_is_rejected_and_a_lost_ca_returns_from_the_store() {
    let (mut control_plane, hub) = start_alone(&[]).await;
    hub.run("create configmap kept").await;
    control_plane.kill();
    let (data, aside) = (
        control_plane.data_dir(),
        control_plane.folder.path().join("aside"),
    );
    let ca = || ["ca.crt", "ca.key"].map(|name| fs::read(data.join("pki").join(name)).unwrap());
    let before = ca();
    let store = data.join("store.redb");
    fs::rename(&store, &aside).unwrap();
    assert_contains(
        &control_plane.fail_to_restart(&[]).await,
        "store.redb is missing",
    );
    assert!(!store.exists());
    fs::rename(&aside, &store).unwrap();
    fs::remove_file(data.join("pki/ca.crt")).unwrap();
    control_plane.restart().await;
    assert_eq!(ca(), before);
    hub.run("get configmap kept").await;

    control_plane.kill();
    fs::remove_file(data.join("store.redb")).unwrap();
    control_plane.restart_with("--reinitialize").await;
    hub.assert_rejects("get configmap kept", "NotFound").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_migration_is_not_served_and_can_be_repeated() {
    let etcd = Etcd::start();
    let (mut control_plane, hub) = start_alone(&[]).await;
    hub.run("create configmap kept").await;
    // As JSON this is twice as long, and more than etcd takes.
    let quotes = json!({"metadata": {"name": "quotes"}, "data": {"text": "\"".repeat(900_000)}});
    let created = control_plane
        .admin_endpoint()
        .once(Method::POST, &hub.path("v1/configmaps"), Some(&quotes))
        .await;
    assert_eq!(created.unwrap().code, 201);
    control_plane.kill();
    let migrate = ["migrate", "to-etcd", &etcd.flag()];
    assert_contains(
        &control_plane.try_command(&migrate).unwrap_err(),
        "configmaps default/quotes",
    );
    assert_contains(
        &control_plane.fail_to_restart(&[&etcd.flag()]).await,
        "run `migrate` again",
    );

    control_plane.restart().await;
    hub.run("delete configmap quotes").await;
    control_plane.kill();
    control_plane.command(&migrate);
    control_plane.restart_with(&etcd.flag()).await;
    ApiServer::for_control_plane(&control_plane, "default")
        .await
        .run("get configmap kept")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_names_the_removals_that_it_undoes() {
    let (mut control_plane, hub) = start_alone(&[]).await;
    let member = Target::simulated("alpha", "eu").await;
    let _agent = Agent::join(&control_plane, &member);
    control_plane.wait_for_full_status("alpha", JOINS).await;
    let [backup, old] =
        ["backup", "old"].map(|name| control_plane.folder.path().join(name).display().to_string());
    control_plane.command(&["backup", "--to", &backup]);
    hub.run("delete cluster alpha").await;
    control_plane.command(&["revoke", "--user=bob"]);
    control_plane.kill();

    fs::rename(control_plane.data_dir(), &old).unwrap();
    let key = format!("--encryption-key-file={old}/pki/encryption.key");
    let printed = control_plane.command(&["restore", "--from", &backup, &key]);
    assert_contains(
        &printed,
        "that you have removed since, which --replaces lists exactly: alpha",
    );
    fs::remove_dir_all(control_plane.data_dir()).unwrap();
    let printed = control_plane.command(&["restore", "--from", &backup, "--replaces", &old]);
    assert_contains(&printed, "the cluster alpha, removed or revoked at");
    assert_contains(&printed, r#"the user "bob", revoked at"#);
}
