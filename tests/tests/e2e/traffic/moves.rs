//! Moves wait for traffic. `upgrades::member` has the same client follow an upgrade.

use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use super::{ADDRESSES, KINDS, NAME, Site, address};
use crate::e2e::{
    delivery::fixture::{APP, DIVIDED, Fleet, WEB, binding, deployment},
    operations::{assert_has, remote},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_caching_client_loses_no_request_in_planned_moves_and_a_dead_cluster_is_withdrawn() {
    let mut fleet = Fleet::start(2).await;
    let mut site = Site::start(&fleet).await;
    let (hub, namespace) = (&fleet.hub, &fleet.hub.namespace);
    let run = async |command: &str| remote(&fleet.control_plane, command).await.unwrap();
    hub.apply(&deployment("replicas: 2", APP)).await;
    fleet.apply_policy(KINDS, "m1", DIVIDED, "").await;
    site.wait_for(&fleet, &[0]).await;
    site.start_client(&fleet);

    // The new pods are available before their load balancer.
    fleet.apply_policy(KINDS, "m2", DIVIDED, "").await;
    site.wait_for(&fleet, &[1]).await;
    fleet.apply_policy(KINDS, "m1, m2", DIVIDED, "").await;
    site.wait_for(&fleet, &[0, 1]).await;
    hub.wait_for_condition(&address("web"), "Published", "True")
        .await;
    assert_has(
        &run(&format!("where deploy/web -n {namespace}")).await,
        &[
            "Traffic to shop.example.com",
            "carry no weights",
            "m1        50%     Published   192.0.2.1",
        ],
    );
    assert_has(
        &run("drain m1 --dry-run").await,
        &["Traffic to shop.example.com: m1 50%, m2 50% → m2 100%"],
    );
    let loss = json!({"apiVersion": "placement.evenkeel.io/v1alpha1", "kind": "PlacementSimulation", "spec": {"without": {"clusters": ["m2"]}}});
    let simulated = (hub
        .objects
        .create(
            "/apis/placement.evenkeel.io/v1alpha1/placementsimulations",
            &loss,
        )
        .await)
        .unwrap();
    assert_eq!(
        simulated["status"]["traffic"][0]["after"],
        json!([{"cluster": "m1", "share": 100}])
    );

    // A drain waits while the server is silent, and is cancelled.
    site.bind.process.signal("STOP");
    assert!(
        remote(&fleet.control_plane, "drain m1 --timeout=1s")
            .await
            .is_err()
    );
    hub.wait_for_text(
        &binding("web-deployment"),
        "waits for its withdrawal from shop.example.com",
    )
    .await;
    fleet.m[0]
        .assert_stays(WEB, "/status/availableReplicas", 1)
        .await;
    site.bind.process.signal("CONT");
    site.bind.wait_for(NAME, "A", &ADDRESSES[1..]).await;
    run("uncordon m1").await;
    site.wait_for(&fleet, &[0, 1]).await;

    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: none}, spec: {resourceSelectors: [{apiVersion: apps/v1, kind: Deployment}],
        overrideRules: [{targetCluster: {clusterNames: [m1]}, overriders: {plaintext: [{path: /spec/replicas, operator: replace, value: 0}]}}]}}").await;
    fleet.m[0].wait_for_value(WEB, "/spec/replicas", 0).await;
    hub.run("delete overridepolicy none").await;
    site.wait_for(&fleet, &[0, 1]).await;

    run("drain m2").await;
    site.wait_for(&fleet, &[0]).await;
    run("uncordon m2").await;
    site.wait_for(&fleet, &[0, 1]).await;
    site.assert_no_request_is_lost();

    // Only a user ends a wait that no name server can.
    site.bind.process.signal("STOP");
    fleet.apply_policy(KINDS, "m1", DIVIDED, "").await;
    hub.wait_for_text(&binding("web-deployment"), "waits for its withdrawal")
        .await;
    assert_has(
        &run(&format!("confirm --all -n {namespace}")).await,
        &["Nothing awaits"],
    );
    run(&format!("confirm deploy/web -n {namespace}")).await;
    fleet.m[1].wait_for_deletion(WEB).await;
    site.bind.process.signal("CONT");
    fleet.apply_policy(KINDS, "m1, m2", DIVIDED, "").await;
    site.wait_for(&fleet, &[0, 1]).await;

    fleet.agents[0].kill();
    (fleet.hub.wait_for_condition(
        "/cluster.karmada.io/v1alpha1/clusters/m1",
        "Ready",
        "Unknown",
    ))
    .await;
    let unknown_at = Instant::now();
    site.bind.wait_for(NAME, "A", &ADDRESSES[1..]).await;
    assert!(
        unknown_at.elapsed() < Duration::from_secs(5),
        "{:?}",
        unknown_at.elapsed()
    );
}
