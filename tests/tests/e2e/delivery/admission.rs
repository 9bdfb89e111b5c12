//! Members whose webhooks mutate, reject or hang.

use std::time::Duration;

use evenkeel_tests::real::webhook::set_field;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::fixture::{APP, Fleet, WEB, binding, deployment, policy};

const IMAGE: &str = "/spec/template/spec/containers/0/image";
const NAMESPACE: &str = "/v1/namespaces/$NS";

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_repairs_drift_and_undoes_no_webhook() {
    let mut fleet = Fleet::start(1).await;
    fleet
        .install_webhook(|request| async move {
            if request["operation"] == "CREATE" && request["object"].pointer(IMAGE).is_some() {
                set_field(IMAGE, &json!("mirror/app"))
            } else {
                json!({"allowed": true})
            }
        })
        .await;
    fleet
        .apply_policy("apps/v1/Deployment batch/v1/Job v1/ConfigMap", "m1", "", "")
        .await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    for (kind, flags) in [
        ("deployment", "--image=app"),
        ("job", "--image=app"),
        ("configmap", "--from-literal=a=x"),
    ] {
        hub.run(&format!("create {kind} web {flags}")).await;
        hub.wait_for_condition(&binding(&format!("web-{kind}")), "FullyApplied", "True")
            .await;
    }
    fleet.agents[0].kill();
    member
        .patch("v1/configmaps/web", json!({"data": null}))
        .await;
    fleet.agents[0].restart();
    member
        .wait_for_value("v1/configmaps/web", "/data/a", "x")
        .await;
    member.assert_stays(WEB, IMAGE, "mirror/app").await;
    hub.run("label job web a=x").await;
    member
        .wait_for_value("batch/v1/jobs/web", "/metadata/labels/a", "x")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejections_of_a_namespace_and_of_a_deletion_reach_the_binding() {
    let fleet = Fleet::start(1).await;
    let (hub, member, rb) = (&fleet.hub, &fleet.m[0], &binding("web-deployment"));
    fleet.install_webhook(|request| async move {
        let object = &request[if request["operation"] == "DELETE" { "oldObject" } else { "object" }];
        json!({"allowed": object["metadata"]["labels"]["frozen"].is_null(), "status": {"message": "change freeze"}})
    }).await;
    member.run("create namespace $NS").await;
    member.run("label namespace $NS env=own").await;
    hub.run("label namespace $NS frozen=yes env=fleet mesh=on")
        .await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    hub.apply(&deployment("", APP)).await;
    hub.wait_for_text(rb, "change freeze").await;
    hub.wait_for_event("Namespace", "ApplyFailed", "change freeze")
        .await;
    assert_eq!(member.get(WEB).await, Value::Null);

    // A conflict costs only its own label.
    hub.run("label namespace $NS frozen-").await;
    hub.wait_for_condition(rb, "FullyApplied", "True").await;
    hub.wait_for_text(rb, ".metadata.labels.env").await;
    let labels = member.field(NAMESPACE, "/metadata/labels").await;
    assert_eq!([&labels["env"], &labels["mesh"]], ["own", "on"]);
    hub.run("label namespace $NS env-").await;
    hub.wait_until(rb, "it is in sync", |rb| {
        !rb["status"].to_string().contains("InSync")
    })
    .await;

    member.run("label deployment web frozen=yes").await;
    hub.run("delete deployment web").await;
    hub.wait_for_event("Deployment", "DeletionBlocked", "change freeze")
        .await;
    member.run("label deployment web frozen-").await;
    hub.wait_for_deletion(rb).await;
    assert_eq!(member.get(WEB).await, Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_webhook_delays_no_other_namespace() {
    let fleet = Fleet::start(1).await;
    fleet
        .install_webhook(|request| async move {
            if request["kind"]["kind"] == "ConfigMap" {
                std::future::pending::<()>().await;
            }
            json!({"allowed": true})
        })
        .await;
    fleet.members[0].delete_namespace_on_drop(&format!("{}-other", fleet.members[0].namespace));
    fleet
        .hub
        .apply(&policy(
            "ClusterPropagationPolicy",
            "p",
            "v1/ConfigMap",
            "m1",
            "",
            "",
        ))
        .await;
    let maps: Vec<_> = (0..60)
        .map(|index| format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: a{index}}}}}"))
        .collect();
    fleet.hub.apply(&maps.join("\n---\n")).await;
    fleet
        .hub
        .wait_for_text(&binding("a59-configmap"), "waiting for the agent")
        .await;
    fleet.hub.run("create namespace $NS-other").await;
    fleet.hub.run("-n $NS-other create configmap z").await;
    let start = Instant::now();
    fleet.m[0]
        .wait_for_object("/v1/namespaces/$NS-other/configmaps/z")
        .await;
    // Behind the others, it would take 75 s.
    assert!(start.elapsed() < Duration::from_secs(20));
}
