//! A suspended cluster is frozen.

use serde_json::json;

use super::fixture::{DIVIDED, Fleet, WEB, binding, using};

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_cluster_keeps_its_copy_and_what_that_uses() {
    const MAP: &str = "v1/configmaps/settings";
    let fleet = Fleet::start(2).await;
    let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
        unreachable!()
    };
    let place = async |clusters: &str, spec: &str| {
        let spec = format!("propagateDeps: true, {spec}");
        fleet
            .apply_policy("apps/v1/Deployment", clusters, DIVIDED, &spec)
            .await
    };
    hub.run("create configmap settings --from-literal=value=1")
        .await;
    hub.apply(&using("settings")).await;
    hub.run("scale deployment web --replicas=2").await;
    place("m1, m2", "").await;
    m1.wait_for_available("web", 1).await;
    m1.wait_for_object(MAP).await;

    place(
        "m2",
        "suspension: {dispatchingOnClusters: {clusterNames: [m1]}}",
    )
    .await;
    m2.wait_for_available("web", 2).await;
    hub.wait_for_text(&binding("web-deployment"), "waits for the suspension")
        .await;
    hub.patch(MAP, json!({"data": {"value": "2"}})).await;
    m2.wait_for_value(MAP, "/data/value", "2").await;
    hub.run("create configmap next").await;
    hub.apply(&using("next")).await;
    m2.wait_for_deletion(MAP).await;
    tokio::join!(
        m1.assert_stays(WEB, "/status/availableReplicas", 1),
        m1.assert_stays(MAP, "/data/value", "1")
    );

    place("m2", "").await;
    m1.wait_for_deletion(WEB).await;
    m1.wait_for_deletion(MAP).await;
}
