//! A policy's `dependsOn`.

use serde_json::Value;

use crate::e2e::{
    delivery::fixture::{APP, Fleet, WEB, binding, deployment, own_policy, workload},
    operations::assert_has,
};

#[tokio::test(flavor = "multi_thread")]
async fn an_application_waits_for_its_database() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    let warnings = hub
        .apply(&own_policy("web", "", "dependsOn: [{name: db}]"))
        .await;
    assert_has(&warnings, &["spec.dependsOn[0]"]);
    let cycle = hub
        .try_with(
            "apply -f -",
            &own_policy("db", "", "dependsOn: [{name: web}]"),
        )
        .await;
    assert_has(&cycle.stderr, &["spec.dependsOn[0]", "cycle"]);
    hub.apply(&own_policy("db", "", "")).await;
    hub.apply(&workload(
        "Deployment",
        "db",
        "",
        "containers: [{name: app, image: missing}]",
    ))
    .await;
    hub.apply(&deployment("", APP)).await;
    hub.wait_for_text(
        &binding("web-deployment"),
        "Deployment db is not healthy there",
    )
    .await;
    assert_eq!(member.get(WEB).await, Value::Null);
    hub.run("set image deployment/db app=db").await;
    member.wait_for_object(WEB).await;
    assert_eq!(
        member
            .field("apps/v1/deployments/db", "/status/availableReplicas")
            .await,
        1
    );
}
