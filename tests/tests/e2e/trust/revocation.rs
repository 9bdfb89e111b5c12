//! The credentials of people can be revoked, and their open watches end.

use std::fs;

use evenkeel_tests::{
    harness::eventually,
    watch::Watch,
    wire::{Connection, Endpoint},
};

use super::{SECRETS, assert_contains, code, endpoint_of, start_alone, user_identity};
use crate::e2e::{ARRIVES, delivery::fixture::ApiServer};

async fn watch_secrets(endpoint: &Endpoint) -> (Watch, Connection) {
    let mut connection = endpoint.connect().await.unwrap();
    (
        Watch::open(&mut connection, SECRETS).await.unwrap(),
        connection,
    )
}

/// Creates a Secret, and asserts that a watch ends without showing it.
async fn assert_ends((mut watch, _connection): (Watch, Connection), hub: &ApiServer, secret: &str) {
    hub.create_secret(secret).await;
    let read_all = async {
        while let Ok(Some(event)) = watch.next().await {
            assert_ne!(event["object"]["metadata"]["name"], secret);
        }
    };
    tokio::time::timeout(ARRIVES, read_all)
        .await
        .expect("the watch ends");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_user_reads_nothing_more() {
    let (mut control_plane, hub) = start_alone(&[]).await;
    for user in ["alice", "bob", "carol"] {
        hub.grant(user, "edit").await;
    }
    let identities =
        ["alice", "alice", "bob", "carol"].map(|name| user_identity(&control_plane, name));
    let [lost, kept, bob, carol] = identities
        .each_ref()
        .map(|identity| endpoint_of(&control_plane, identity));

    let watch = watch_secrets(&lost).await;
    let file = control_plane
        .folder
        .write("lost.crt", &identities[0].certificate);
    assert_contains(
        &control_plane.command(&["revoke", "--certificate", file.to_str().unwrap()]),
        "alice",
    );
    assert_ends(watch, &hub, "first").await;

    let watch = watch_secrets(&bob).await;
    control_plane.command(&["revoke", "--user=bob"]);
    assert_ends(watch, &hub, "second").await;

    let watch = watch_secrets(&carol).await;
    hub.run("delete rolebinding carol-edit").await;
    assert_ends(watch, &hub, "third").await;

    hub.run("create serviceaccount robot").await;
    hub.run("create rolebinding robot --clusterrole=edit --serviceaccount=default:robot")
        .await;
    let token = hub.try_with("create token robot", "").await.stdout;
    let watch = watch_secrets(&Endpoint {
        bearer: Some(token.trim().to_owned()),
        ..control_plane.anonymous()
    })
    .await;
    hub.run("delete serviceaccount robot").await;
    // The token of a watch is verified at most every 200 ms.
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    assert_ends(watch, &hub, "fourth").await;

    control_plane.restart().await;
    for (endpoint, expected) in [(&lost, 401), (&kept, 200), (&bob, 401)] {
        assert_eq!(code(endpoint, SECRETS).await, expected);
    }
    let request = serde_json::json!({"user": "alice"});
    let by_user = kept
        .once(http::Method::POST, "/evenkeel/revoke", Some(&request))
        .await
        .unwrap();
    assert_eq!(by_user.code, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_admin_kubeconfig_stops_working() {
    let (mut control_plane, _) = start_alone(&[]).await;
    let first = control_plane.admin_endpoint();
    control_plane.kill();
    fs::remove_file(control_plane.admin_kubeconfig()).unwrap();
    control_plane.restart().await;
    let second = control_plane.admin_endpoint();
    assert_eq!(
        [code(&first, SECRETS).await, code(&second, SECRETS).await],
        [401, 200]
    );

    fs::remove_file(control_plane.admin_kubeconfig()).unwrap();
    eventually(
        "the deleted kubeconfig is revoked while serving",
        ARRIVES,
        async || {
            (code(&second, SECRETS).await == 401)
                .then_some(())
                .ok_or("it works")
        },
    )
    .await;
    let third = control_plane.admin_endpoint();
    control_plane.command(&["revoke", "--user=evenkeel-admin"]);
    assert_eq!(
        [
            code(&third, SECRETS).await,
            code(&control_plane.admin_endpoint(), SECRETS).await
        ],
        [401, 200]
    );
}
