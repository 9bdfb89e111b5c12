//! Replicas go where the member lets them run.

use evenkeel_tests::harness::eventually;
use serde_json::json;

use super::{DYNAMIC, policy};
use crate::e2e::{
    ARRIVES,
    delivery::fixture::{APP, Fleet, WEB, binding, deployment, workload},
    trust::assert_contains,
};

const FLAGS: [&str; 1] = ["--rebalance-after=2s"];

/// Returns an override with which no pod of a workload finds a node in a cluster. The estimate does not see that.
fn strand(name: &str, cluster: &str) -> String {
    format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {{name: {name}-{cluster}}}, spec: {{
          resourceSelectors: [{{apiVersion: '*', kind: '*', name: {name}}}], overrideRules: [{{targetCluster: {{clusterNames: [{cluster}]}},
          overriders: {{plaintext: [{{operator: add, path: /spec/template/spec/nodeSelector, value: {{pool: none}}}}]}}}}]}}}}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_replicas_move_once_if_the_policy_leaves_a_choice() {
    let fleet = Fleet::with_flags(2, &FLAGS).await;
    let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
        unreachable!()
    };
    let backup = "clusterAffinities: [{affinityName: a, clusterNames: [m2]}, {affinityName: b, clusterNames: [m1]}]";
    let weights =
        "replicaScheduling: {replicaSchedulingType: Divided, replicaDivisionPreference: Weighted}";
    let never = format!("{backup}, rebalance: Never");
    let placements = [
        ("web", DYNAMIC),
        ("whole", backup),
        ("job", backup),
        ("fixed", weights),
        ("never", &never),
    ];
    let policies =
        placements.map(|(name, placement)| [strand(name, "m2"), policy(name, placement, "")]);
    hub.apply(&policies.concat().join("\n---\n")).await;
    let mut workloads = ["web", "whole", "fixed", "never"]
        .map(|name| workload("Deployment", name, "replicas: 4", APP))
        .to_vec();
    workloads.push(format!("{{apiVersion: batch/v1, kind: Job, metadata: {{name: job}}, spec: {{template: {{spec: {{restartPolicy: Never, {APP}}}}}}}}}"));
    hub.apply(&workloads.join("\n---\n")).await;

    for name in ["web", "whole"] {
        m1.wait_for_available(name, 4).await;
        hub.wait_for_shares(&format!("{name}-deployment"), json!({"m1": 4}))
            .await;
        m2.wait_for_deletion(&format!("apps/v1/deployments/{name}"))
            .await;
    }
    hub.wait_for_event("Deployment", "Rebalancing", "cannot run in m2")
        .await;
    hub.wait_for_value("batch/v1/jobs/job", "/status/succeeded", 1)
        .await;
    m2.wait_for_deletion("batch/v1/jobs/job").await;
    hub.wait_for_shares("fixed-deployment", json!({"m1": 2, "m2": 2}))
        .await;
    hub.wait_for_shares("never-deployment", json!({"m2": 4}))
        .await;

    // The estimate for m2 is as high as ever. Neither new replicas nor stuck ones go there.
    hub.run("scale deployment web --replicas=6").await;
    m1.wait_for_available("web", 6).await;
    hub.apply(&strand("web", "m1")).await;
    hub.wait_for_event(
        "Deployment",
        "RebalanceHeld",
        "cannot run in m1, and no other cluster can take them",
    )
    .await;
    m2.assert_stays(WEB, "/spec/replicas", serde_json::Value::Null)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_replicas_return_once_to_a_cluster_that_was_only_full() {
    let fleet = Fleet::with_flags(2, &FLAGS).await;
    let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
        unreachable!()
    };
    hub.apply(&[policy("web", DYNAMIC, ""), deployment("replicas: 2", APP)].join("\n---\n"))
        .await;
    for member in [m1, m2] {
        member.wait_for_available("web", 1).await;
    }
    let wait_for_report = async |index: usize, has_quota: bool| {
        let topology = format!(
            "/topology.evenkeel.io/v1alpha1/clustertopologies/m{}",
            index + 1
        );
        let namespace = &fleet.members[0].namespace;
        let quota = format!("\"name\":\"q\",\"namespace\":\"{namespace}\"");
        hub.wait_until(&topology, "the quotas are reported", |object| {
            object.to_string().contains(&quota) == has_quota
        })
        .await;
    };
    let close = async |index: usize| {
        let member = &fleet.m[index];
        member.run("create quota q --hard=pods=0").await;
        wait_for_report(index, true).await;
        member.run("delete pods --all --wait=false").await;
    };
    for (full, other) in [(0, 1), (1, 0), (0, 1)] {
        close(full).await;
        fleet.m[other].wait_for_available("web", 2).await;
        fleet.m[full].wait_for_deletion(WEB).await;
        fleet.m[full].run("delete quota q").await;
        wait_for_report(full, false).await;
    }
    // They have left m1 twice.
    close(1).await;
    let held = "2 replica(s) cannot run in m2, and no other cluster can take them";
    hub.wait_for_text(&binding("web-deployment"), held).await;
    m1.assert_stays(WEB, "/spec/replicas", serde_json::Value::Null)
        .await;
}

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
