//! What a member's workload names stays in that member.

use serde_json::json;

use super::fixture::{APP, Fleet, WEB, binding, deployment, using};

#[tokio::test(flavor = "multi_thread")]
async fn a_pruned_config_map_stays_while_the_member_has_its_pods() {
    const OLD: &str = "v1/configmaps/old";
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    fleet
        .apply_policy("apps/v1/Deployment v1/ConfigMap", "m1", "", "")
        .await;
    for name in ["old", "new"] {
        hub.run(&format!("create configmap {name}")).await;
    }
    hub.apply(&using("old")).await;
    hub.wait_for_available("web", 1).await;

    hub.apply(&using("new").replace("image: app", "image: missing"))
        .await;
    hub.run("delete configmap old").await;
    hub.wait_for_text(
        &binding("old-configmap"),
        "stays in m1 (Deployment web still uses it)",
    )
    .await;
    member.assert_stays(OLD, "/metadata/name", "old").await;
    hub.apply(&using("new")).await;
    member.wait_for_deletion(OLD).await;

    // The template names this one, so its deletion is meant for the pods.
    hub.run("delete configmap new").await;
    member.wait_for_deletion("v1/configmaps/new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pull_secrets_of_a_service_account_follow_it() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    for name in ["first", "second"] {
        hub.run(&format!("create secret generic {name}")).await;
    }
    hub.apply("{apiVersion: v1, kind: ServiceAccount, metadata: {name: web}, imagePullSecrets: [{name: first}]}").await;
    hub.apply(&deployment(
        "replicas: 0",
        &format!("serviceAccountName: web, {APP}"),
    ))
    .await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1", "", "propagateDeps: true")
        .await;
    member.wait_for_object("v1/secrets/first").await;
    hub.patch(
        "v1/serviceaccounts/web",
        json!({"imagePullSecrets": [{"name": "second"}]}),
    )
    .await;
    member.wait_for_object("v1/secrets/second").await;
    member.wait_for_deletion("v1/secrets/first").await;
    hub.run("delete deployment web").await;
    member.wait_for_deletion(WEB).await;
    member.wait_for_deletion("v1/secrets/second").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pruned_service_account_stays_with_its_pull_secret_and_with_an_orphan() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    fleet
        .apply_policy("apps/v1/Deployment", "m1", "", "propagateDeps: true")
        .await;
    for (name, image) in [("old", "app"), ("new", "missing")] {
        hub.run(&format!("create secret generic {name}")).await;
        hub.apply(&format!("{{apiVersion: v1, kind: ServiceAccount, metadata: {{name: {name}}}, imagePullSecrets: [{{name: {name}}}]}}")).await;
        let pod =
            format!("serviceAccountName: {name}, containers: [{{name: app, image: {image}}}]");
        hub.apply(&deployment("replicas: 1", &pod)).await;
        member.wait_for_object(&format!("v1/secrets/{name}")).await;
        hub.wait_for_available("web", 1).await;
    }
    hub.run("delete secret/old serviceaccount/old").await;
    hub.wait_for_text(&binding("old-secret"), "Deployment web still uses it")
        .await;
    hub.objects.delete(&hub.path(WEB), "Orphan").await.unwrap();
    for name in [
        "secrets/old",
        "serviceaccounts/old",
        "secrets/new",
        "serviceaccounts/new",
    ] {
        member.wait_for_release(&format!("v1/{name}")).await;
    }
}
