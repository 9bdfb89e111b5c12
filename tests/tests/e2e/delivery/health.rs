//! The binding says what a member's controller has against an object, and what a number means in a share of a workload.

use serde_json::json;

use super::fixture::{APP, DIVIDED, Fleet, WEB, binding, deployment, widget, widget_crd};

#[tokio::test(flavor = "multi_thread")]
async fn a_rejection_in_one_cluster_shows_on_the_binding_and_the_template() {
    const WIDGET: &str = "$NS.test/v1/widgets/w";
    let mut fleet = Fleet::start(2).await;
    let crd = widget_crd("size: {type: integer}")
        .replace("properties: {spec:", "properties: {status: {type: object, x-kubernetes-preserve-unknown-fields: true}, spec:")
        .replace("served: true,", "served: true, subresources: {status: {}},");
    fleet.install_crd(&crd).await;
    fleet.hub.apply(&widget("w")).await;
    fleet
        .apply_policy("$NS.test/v1/Widget", "m1, m2", "", "")
        .await;
    for (member, status) in fleet.m.iter().zip(["True", "False"]) {
        member.wait_for_object(WIDGET).await;
        let parents = json!([{"conditions": [{"type": "Accepted", "status": status, "reason": "Listeners"}]}]);
        member
            .patch(
                &format!("{WIDGET}/status"),
                json!({"status": {"parents": parents}}),
            )
            .await;
    }
    fleet
        .hub
        .wait_for_text(
            &binding("w-widget"),
            "In m2, its controller reports a failure: Accepted=False: Listeners",
        )
        .await;
    fleet
        .hub
        .wait_for_value(WIDGET, "/status/parents/0/conditions/0/status", "False")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_in_the_member_is_named() {
    let fleet = Fleet::start(1).await;
    fleet.hub.apply(&deployment("replicas: 1", APP)).await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    fleet.hub.wait_for_available("web", 1).await;
    fleet.m[0]
        .patch(WEB, json!({"spec": {"paused": true}}))
        .await;
    fleet.hub.run("set image deployment/web app=next").await;
    fleet
        .hub
        .wait_for_text(
            &binding("web-deployment"),
            "In m1, the Deployment is paused",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_min_available_of_a_divided_workload_is_warned_of() {
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    hub.apply(&deployment("replicas: 2", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", DIVIDED, "")
        .await;
    hub.wait_for_available("web", 2).await;
    hub.run("create poddisruptionbudget web --selector=app=web --min-available=1")
        .await;
    hub.wait_for_event(
        "Deployment",
        "CountedInEachCluster",
        "Use maxUnavailable or a percentage",
    )
    .await;
    hub.patch(
        "policy/v1/poddisruptionbudgets/web",
        json!({"spec": {"minAvailable": "50%"}}),
    )
    .await;
    hub.wait_until(&binding("web-deployment"), "the warning is gone", |one| {
        !one.to_string().contains("CountedInEachCluster")
    })
    .await;
}
