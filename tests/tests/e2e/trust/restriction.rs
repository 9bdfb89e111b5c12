//! PlacementRestrictions keep a namespace to some clusters.

use serde_json::{Value, json};

use super::{assert_contains, restriction};
use crate::e2e::delivery::fixture::{APP, DIVIDED, Fleet, WEB, binding, deployment};

const EXPLANATION: &str = "placement.evenkeel.io/v1alpha1/placementexplanations/web-deployment";

#[tokio::test(flavor = "multi_thread")]
async fn tightening_a_restriction_moves_a_workload_new_before_old() {
    let fleet = Fleet::start(2).await;
    let (hub, m1, m2) = (&fleet.hub, &fleet.m[0], &fleet.m[1]);
    hub.apply(&restriction("clusterAffinity: {clusterNames: [m1]}"))
        .await;
    hub.apply(&deployment("replicas: 2", APP)).await;
    let warnings = fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", DIVIDED, "")
        .await;
    assert_contains(
        &warnings,
        "PlacementRestriction team does not allow 1 of the selected clusters, such as m2",
    );
    m1.wait_for_value(WEB, "/status/readyReplicas", 2).await;
    assert!(m2.get(WEB).await.is_null());
    hub.wait_for_text(EXPLANATION, "is not allowed by PlacementRestriction team")
        .await;

    // No pod can start in m2 for now, so the workload must stay in m1.
    m2.run("create namespace $NS").await;
    m2.run("create quota none --hard=pods=0").await;
    hub.apply(&restriction("clusterAffinity: {exclude: [m1]}"))
        .await;
    m2.wait_for_value(WEB, "/spec/replicas", 2).await;
    m1.assert_stays(WEB, "/spec/replicas", 2).await;
    m2.run("delete quota none").await;
    m1.wait_for_deletion(WEB).await;
    assert_eq!(m2.field(WEB, "/status/readyReplicas").await, 2);

    // All restrictions apply. Where they allow nothing, the workload keeps running, but receives no change except a scale-down.
    hub.apply(
        &restriction("clusterAffinity: {clusterNames: [m1]}").replace("name: team", "name: second"),
    )
    .await;
    let message = hub
        .wait_for_condition(&binding("web-deployment"), "Scheduled", "False")
        .await;
    assert_contains(&message, "PlacementRestriction");
    hub.run("set image deployment/web app=other").await;
    hub.run("scale deployment/web --replicas=1").await;
    m2.wait_for_value(WEB, "/spec/replicas", 1).await;
    m2.assert_stays(WEB, "/spec/template/spec/containers/0/image", "app")
        .await;
    hub.run("delete placementrestriction second").await;
    m2.wait_for_value(WEB, "/spec/template/spec/containers/0/image", "other")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restriction_limits_tolerations_and_overwrite() {
    const MAP: &str = "v1/configmaps/settings";
    let fleet = Fleet::start(2).await;
    let (hub, m1, m2) = (&fleet.hub, &fleet.m[0], &fleet.m[1]);
    let taint = json!({"spec": {"taints": [{"key": "reserved", "effect": "NoSchedule"}]}});
    hub.patch("/cluster.karmada.io/v1alpha1/clusters/m2", taint)
        .await;
    m1.run("create namespace $NS").await;
    m1.run("create configmap settings --from-literal=owner=member")
        .await;
    hub.apply(&restriction("")).await;
    hub.run("create configmap settings --from-literal=owner=team")
        .await;
    hub.run("annotate configmap settings work.karmada.io/conflict-resolution=overwrite")
        .await;
    let warnings = fleet
        .apply_policy(
            "v1/ConfigMap",
            "",
            "clusterTolerations: [{operator: Exists}]",
            "conflictResolution: Overwrite",
        )
        .await;
    assert_contains(
        &warnings,
        "spec.placement.clusterTolerations[0]: PlacementRestriction team does not allow",
    );
    assert_contains(
        &warnings,
        "spec.conflictResolution: PlacementRestriction team does not allow Overwrite",
    );
    hub.wait_for_value(
        &binding("settings-configmap"),
        "/spec/clusters",
        json!([{"name": "m1", "replicas": 0}]),
    )
    .await;
    tokio::join!(
        m1.assert_stays(MAP, "/data/owner", "member"),
        m2.assert_stays(MAP, "/data", Value::Null)
    );

    hub.apply(&restriction(
        "allowOverwrite: true, allowedTolerations: [{key: reserved, operator: Exists}]",
    ))
    .await;
    for member in [m1, m2] {
        member.wait_for_value(MAP, "/data/owner", "team").await;
    }
}
