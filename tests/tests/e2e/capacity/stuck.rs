//! Replicas go where the member lets them run.

use evenkeel_tests::harness::eventually;
use serde_json::json;

use super::{DYNAMIC, policy};
use crate::e2e::{
    ARRIVES,
    delivery::fixture::{APP, Fleet, binding, deployment, workload},
    trust::assert_contains,
};

const FLAGS: [&str; 1] = ["--rebalance-after=2s"];

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_count_of_pods_hides_no_stuck_replica() {
    let fleet = Fleet::with_flags(2, &FLAGS).await;
    let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
        unreachable!()
    };
    let spread = "topologySpreadConstraints: [{maxSkew: 1, topologyKey: topology.evenkeel.io/cluster, whenUnsatisfiable: DoNotSchedule}]";
    hub.apply(&[policy("web", spread, ""), deployment("replicas: 4", APP)].join("\n---\n"))
        .await;
    m2.wait_for_available("web", 2).await;
    let counts = "get works -n karmada-es-m2 -o jsonpath={.items[*].status.cells[*].pods}";
    eventually("the agent counts both pods", ARRIVES, async || {
        let counts = hub.try_with(counts, "").await.stdout;
        let counts = counts.split_whitespace().flat_map(str::parse::<u32>);
        (counts.sum::<u32>() == 2)
            .then_some(())
            .ok_or("it does not")
    })
    .await;

    hub.apply(&policy("web", DYNAMIC, "")).await;
    m2.run("create quota q --hard=pods=1").await;
    m2.wait_for_value("v1/resourcequotas/q", "/status/used/pods", "2")
        .await;
    hub.wait_for_value(
        &binding("web-deployment"),
        "/spec/placement/topologySpreadConstraints",
        serde_json::Value::Null,
    )
    .await;
    let pods = m2.try_with("get pods -o name", "").await.stdout;
    let first = pods.lines().next().unwrap();
    m2.run(&format!("delete {first} --wait=false")).await;
    m1.wait_for_available("web", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quota_of_a_member_limits_its_replicas_and_is_explained() {
    let fleet = Fleet::with_flags(2, &FLAGS).await;
    let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
        unreachable!()
    };
    for (member, name, hard) in [(m1, "m1", "limits.cpu=300m"), (m2, "m2", "pods=2")] {
        member.run("create namespace $NS").await;
        member.run(&format!("create quota q --hard={hard}")).await;
        member
            .run("create quota other-class --hard=pods=0 --scopes=Terminating")
            .await;
        let topology = format!("/topology.evenkeel.io/v1alpha1/clustertopologies/{name}");
        hub.wait_for_text(
            &topology,
            &format!(
                "\"name\":\"q\",\"namespace\":\"{}\"",
                fleet.members[0].namespace
            ),
        )
        .await;
    }
    let pod = "containers: [{name: app, image: app, resources: {requests: {cpu: 1m}, limits: {cpu: 100m}}}]";
    hub.apply(&[policy("web", DYNAMIC, ""), deployment("replicas: 7", pod)].join("\n---\n"))
        .await;
    m1.wait_for_available("web", 3).await;
    m2.wait_for_available("web", 2).await;
    let web = binding("web-deployment");
    hub.wait_for_text(&web, "In m1: insufficient limits.cpu in the ResourceQuota q: a replica needs 100m, and the largest free amount is 0").await;
    assert_contains(
        &hub.wait_for_condition(&web, "Scheduled", "False").await,
        "2 more do not fit",
    );

    m1.patch(
        "v1/resourcequotas/q",
        json!({"spec": {"hard": {"limits.cpu": "1"}}}),
    )
    .await;
    m1.wait_for_available("web", 5).await;
    // A quota that is lowered later refuses the pods that replace others.
    m2.patch(
        "v1/resourcequotas/q",
        json!({"spec": {"hard": {"pods": "1"}}}),
    )
    .await;
    m2.wait_for_value("v1/resourcequotas/q", "/status/hard/pods", "1")
        .await;
    // One pod stays, because a member that recounts a quota while pods are created may admit one too many.
    let pods = m2.try_with("get pods -o name", "").await.stdout;
    m2.run(&format!(
        "delete {} --wait=false",
        pods.lines().next().unwrap()
    ))
    .await;
    hub.wait_for_shares("web-deployment", json!({"m1": 6, "m2": 1}))
        .await;

    let huge = "containers: [{name: app, image: app, resources: {requests: {cpu: 480}}}]";
    hub.apply(
        &[
            policy("huge", DYNAMIC, ""),
            workload("Deployment", "huge", "replicas: 1", huge),
        ]
        .join("\n---\n"),
    )
    .await;
    hub.wait_for_text(
        "placement.evenkeel.io/v1alpha1/placementexplanations/huge-deployment",
        "had insufficient capacity for one replica (insufficient cpu: a replica requests 480, and the largest free amount on a node is ",
    )
    .await;
}
