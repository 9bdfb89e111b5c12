//! Moves while Clusters are deleted or written again.

use serde_json::json;

use super::{
    drains::{DEPLOYMENT, DIRECTLY, M1},
    fixture::{APP, Fleet, ONE_CLUSTER, WEB, binding, deployment},
    moves::broken_in,
};

#[tokio::test(flavor = "multi_thread")]
async fn directly_keeps_the_only_copy_when_the_cluster_of_its_replacement_is_deleted() {
    let fleet = Fleet::start(2).await;
    let blocked =
        format!("{DIRECTLY}, suspension: {{dispatchingOnClusters: {{clusterNames: [m2]}}}}");
    fleet.hub.apply(&deployment("", APP)).await;
    fleet.apply_policy(DEPLOYMENT, "m1", "", &blocked).await;
    (fleet
        .hub
        .wait_for_value(WEB, "/status/availableReplicas", 1))
    .await;
    fleet.apply_policy(DEPLOYMENT, "m2", "", &blocked).await;
    (fleet
        .hub
        .wait_for_text(&binding("web-deployment"), "is suspended"))
    .await;
    fleet.hub.run("delete cluster m2").await;
    fleet.m[0].assert_stays(WEB, "/metadata/name", "web").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_state_of_a_deleted_cluster_reaches_the_replacement() {
    let fleet = Fleet::start(2).await;
    let preserving = "failover: {cluster: {purgeMode: Directly, statePreservation: {rules: [{aliasLabelName: resume, jsonPath: '{.replicas}'}]}}}";
    fleet.hub.apply(&deployment("replicas: 2", APP)).await;
    for clusters in ["m1", "m1, m2"] {
        (fleet.apply_policy(DEPLOYMENT, clusters, ONE_CLUSTER, preserving)).await;
        (fleet
            .hub
            .wait_for_value(WEB, "/status/availableReplicas", 2))
        .await;
    }
    fleet.hub.apply(&broken_in("m2")).await;
    fleet.hub.run("delete cluster m1").await;
    (fleet.m[1].wait_for_value(WEB, "/metadata/labels/resume", "2")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writing_the_taints_of_a_cluster_again_restarts_no_toleration() {
    let mut fleet = Fleet::with_flags(1, &["--failover"]).await;
    let own = json!({"spec": {"taints": [{"key": "own", "effect": "NoExecute"}]}});
    fleet.hub.patch(M1, own.clone()).await;
    fleet.agents[0].kill();
    fleet
        .hub
        .wait_for_text(M1, "cluster.karmada.io/unreachable")
        .await;
    let taints = fleet.hub.field(M1, "/spec/taints").await;
    fleet
        .hub
        .assert_stays(M1, "/spec/taints", taints.clone())
        .await;
    fleet.hub.patch(M1, own).await;
    fleet.hub.assert_stays(M1, "/spec/taints", taints).await;
}
