//! One team's load does not reach the others.

use evenkeel_tests::harness::process::anonymous_resident;
use http::Method;
use serde_json::{Value, json};

use super::{code, endpoint_of, start_alone, user_identity};
use crate::e2e::delivery::fixture::Fleet;

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_exceeds_the_cpu_budget_is_throttled_alone() {
    let (control_plane, hub) = start_alone(&["--max-cpu-per-identity=0.01"]).await;
    hub.grant("alice", "edit").await;
    hub.grant("bob", "edit").await;
    let [alice, bob] = ["alice", "bob"]
        .map(|name| endpoint_of(&control_plane, &user_identity(&control_plane, name)));
    let variables: Vec<Value> = (0..5000)
        .map(|i| json!({"name": format!("E{i}"), "value": "a"}))
        .collect();
    let labels = json!({"app": "web"});
    let pod = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "app", "image": "app", "env": variables}]}});
    let costly = json!({"metadata": {"name": "web"}, "spec": {"selector": {"matchLabels": labels}, "template": pod}});
    let path = hub.path("apps/v1/deployments?dryRun=All");
    let mut codes = Vec::new();
    while codes.last() != Some(&429) {
        assert!(codes.len() < 100, "{codes:?}");
        codes.push(
            alice
                .once(Method::POST, &path, Some(&costly))
                .await
                .unwrap()
                .code
                .as_u16(),
        );
    }
    assert_eq!(codes[0], 201);
    assert_eq!(
        bob.once(Method::POST, &path, Some(&costly))
            .await
            .unwrap()
            .code,
        201
    );
    assert_eq!(code(&control_plane.anonymous(), "/readyz").await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_manifests_do_not_stay_in_the_agents_memory() {
    const COUNT: u64 = 24;
    let mut fleet = Fleet::start(1).await;
    let pid = fleet.agents[0].process().pid();
    let (hub, m1, idle) = (&fleet.hub, &fleet.m[0], anonymous_resident(pid).unwrap());
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    let mut admin = fleet
        .control_plane
        .admin_endpoint()
        .connect()
        .await
        .unwrap();
    for i in 0..COUNT {
        let map = json!({"metadata": {"name": format!("c{i}")}, "data": {"text": "x".repeat(1_000_000), "owner": "team"}});
        assert_eq!(
            admin
                .post(&hub.path("v1/configmaps"), &map)
                .await
                .unwrap()
                .code,
            201
        );
        m1.wait_for_object(&format!("v1/configmaps/c{i}")).await;
    }
    // The agent needs the whole manifest again to repair a drift.
    m1.patch("v1/configmaps/c0", json!({"data": {"owner": "member"}}))
        .await;
    m1.wait_for_value("v1/configmaps/c0", "/data/owner", "team")
        .await;
    let growth = anonymous_resident(pid).unwrap().saturating_sub(idle);
    assert!(
        growth < COUNT * 1_000_000,
        "the agent grew by {growth} bytes"
    );
}
