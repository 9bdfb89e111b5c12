//! What becomes of the workloads of a canary that an upgrade drains.

use evenkeel_tests::harness::Target;
use serde_json::json;

use super::{DYNAMIC, UPGRADE, upgrade};
use crate::e2e::{
    delivery::fixture::{APP, Fleet, WEB, deployment},
    rollouts::{IMAGE, ROLLOUT, strategy},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_canary_holds_rollouts_while_it_is_drained_and_fails_if_its_workload_cannot_return() {
    let members = ["m1", "m2", "down"].map(|name| Target::simulated(name, "eu-west-1"));
    let mut fleet = Fleet::with_members(futures::future::join_all(members).await, &[]).await;
    // Together with the canary, this one would be so many that evictions are held.
    fleet.agents[2].kill();
    let (hub, canary, other) = (&fleet.hub, &fleet.m[0], &fleet.m[1]);
    hub.run("label cluster m1 ring=canary").await;
    hub.apply(&strategy("", "", "progressDeadline: 20s")).await;
    hub.apply(&deployment("replicas: 4", APP)).await;
    fleet
        .apply_policy(
            "apps/v1/Deployment",
            "m1, m2",
            DYNAMIC,
            "rolloutStrategyName: staged",
        )
        .await;
    hub.run("rollout status deployment/web --timeout=60s").await;
    hub.wait_for_condition(
        "/cluster.karmada.io/v1alpha1/clusters/down",
        "Ready",
        "Unknown",
    )
    .await;

    hub.apply(&upgrade(
        "ring: canary",
        "1.37",
        "rolloutStrategyName: staged, evacuate: true",
    ))
    .await;
    hub.approve_upgrade("canary").await;
    hub.wait_for_upgrade("WaitingForOwner").await;
    hub.run("set image deployment/web app=second").await;
    hub.wait_for_text(ROLLOUT, "which a FleetUpgrade has drained")
        .await;
    assert_eq!(other.field(WEB, IMAGE).await, "app");
    hub.run("set image deployment/web app=app").await;

    let nodes = canary.get("/v1/nodes").await;
    let cordon = async |unschedulable: bool| {
        for node in super::items(&nodes["items"]) {
            let address = format!("/v1/nodes/{}", node["metadata"]["name"].as_str().unwrap());
            canary
                .patch(&address, json!({"spec": {"unschedulable": unschedulable}}))
                .await;
        }
    };
    cordon(true).await;
    hub.assert_stays(UPGRADE, "/status/clusters/0/drained", true)
        .await;
    fleet.members[0]
        .member()
        .machines()
        .upgrade("v1.37.0")
        .await
        .unwrap();
    let failed = hub.wait_for_upgrade("Failed").await;
    assert!(
        failed
            .to_string()
            .contains("it no longer fits into the cluster"),
        "{failed}"
    );
    cordon(false).await;
    hub.wait_for_upgrade("Succeeded").await;
    assert_eq!(canary.field(WEB, "/status/availableReplicas").await, 2);
}
