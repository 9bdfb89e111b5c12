//! Who else may claim a member, an object or a field.

use evenkeel_tests::harness::{Agent, ControlPlane, Timings};
use serde_json::json;

use super::fixture::{APP, ApiServer, Fleet, WEB, binding, deployment, policy};

const MAP: &str = "v1/configmaps/web";

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_one_cluster_and_a_released_object_returns_to_its_template() {
    let fleet = Fleet::start(1).await;
    let (hub, pushed) = (&fleet.hub, "/cluster.karmada.io/v1alpha1/clusters/pushed");
    fleet
        .apply_policy(
            "v1/ConfigMap",
            "m1, pushed",
            "",
            "preserveResourcesOnDeletion: true",
        )
        .await;
    hub.run("create configmap web").await;
    let before = fleet.m[0].wait_for_object(MAP).await;
    fleet.join_in_push_mode("pushed").await;
    hub.wait_for_text(pushed, "already registered as m1").await;
    hub.run("delete cluster pushed m1").await;
    fleet.m[0].wait_for_release(MAP).await;
    fleet.join_in_push_mode("pushed").await;
    fleet.m[0].wait_for_text(MAP, "karmada-es-pushed").await;
    assert_eq!(
        fleet.m[0].field(MAP, "/metadata/uid").await,
        before["metadata"]["uid"]
    );
    assert_eq!(
        hub.field(pushed, "/spec/id").await,
        fleet.m[0]
            .field("/v1/namespaces/kube-system", "/metadata/uid")
            .await
    );

    // A copy of the Cluster has the ID from the start.
    let copy = json!({"apiVersion": "cluster.karmada.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "second"},
        "spec": hub.field(pushed, "/spec").await});
    hub.apply(&copy.to_string()).await;
    hub.wait_for_text(
        "/cluster.karmada.io/v1alpha1/clusters/second",
        "already registered as pushed",
    )
    .await;
    hub.wait_for_condition(pushed, "Ready", "True").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_without_rights_are_not_ready() {
    let mut fleet = Fleet::start(1).await;
    fleet.hub.run("delete cluster m1").await;
    fleet.agents.clear();
    fleet.m[0].run("create namespace $NS").await;
    fleet.m[0].run("create serviceaccount nobody").await;
    let token = fleet.m[0].try_with("create token nobody", "").await.stdout;
    let path = &fleet.members[0].kubeconfig;
    let mut kubeconfig: serde_json::Value =
        serde_saphyr::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    kubeconfig["users"][0]["user"]["token"] = token.trim().into();
    std::fs::write(path, kubeconfig.to_string()).unwrap();
    fleet.join_in_push_mode("pushed").await;
    let message = fleet
        .hub
        .wait_for_condition(
            "/cluster.karmada.io/v1alpha1/clusters/pushed",
            "Ready",
            "False",
        )
        .await;
    assert!(message.contains("restore their roles"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_control_plane_neither_changes_nor_deletes_an_object() {
    let (fleet, second) = tokio::join!(
        Fleet::start(1),
        ControlPlane::start_with(Timings::SHORT, &[])
    );
    let _agent = Agent::join(&second, &fleet.members[0]);
    let (other, rb) = (
        ApiServer::for_control_plane(&second, &fleet.members[0].namespace).await,
        &binding("web-configmap"),
    );
    other.run("create namespace $NS").await;
    for (hub, name, expected) in [
        (&fleet.hub, "first", "successfully applied"),
        (&other, "second", "another control plane"),
    ] {
        hub.apply(&policy(
            "PropagationPolicy",
            "p",
            "v1/ConfigMap",
            "m1",
            "",
            "",
        ))
        .await;
        hub.run(&format!("label namespace $NS {name}=yes")).await;
        hub.run(&format!("create configmap web --from-literal=from={name}"))
            .await;
        hub.wait_for_text(rb, expected).await;
    }
    let before = fleet.m[0].get(MAP).await;
    assert_eq!(before["data"]["from"], "first");
    let labels = fleet.m[0]
        .field("/v1/namespaces/$NS", "/metadata/labels")
        .await;
    assert_eq!([&labels["first"], &labels["second"]], ["yes"; 2]);
    other.run("delete configmap web").await;
    other.wait_for_deletion(rb).await;
    assert_eq!(fleet.m[0].get(MAP).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_control_planes_keep_their_labels_on_a_namespace_of_the_member() {
    let (fleet, second) = tokio::join!(
        Fleet::start(1),
        ControlPlane::start_with(Timings::SHORT, &[])
    );
    let _agent = Agent::join(&second, &fleet.members[0]);
    let other = ApiServer::for_control_plane(&second, &fleet.members[0].namespace).await;
    let (member, namespace) = (&fleet.m[0], "/v1/namespaces/$NS");
    for server in [member, &other] {
        server.run("create namespace $NS").await;
    }
    for (hub, name) in [(&fleet.hub, "first"), (&other, "second")] {
        hub.run(&format!("label namespace $NS {name}=yes")).await;
        hub.apply(&policy(
            "PropagationPolicy",
            "p",
            "v1/ConfigMap",
            "m1",
            "",
            "",
        ))
        .await;
        hub.run(&format!("create configmap {name}")).await;
        member
            .wait_for_value(namespace, &format!("/metadata/labels/{name}"), "yes")
            .await;
    }
    assert_eq!(
        member.field(namespace, "/metadata/labels/first").await,
        "yes"
    );
    other
        .run("label namespace $NS second=edited --overwrite")
        .await;
    member
        .wait_for_value(namespace, "/metadata/labels/second", "edited")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn added_pull_secrets_stay_and_a_fight_names_its_field_and_manager() {
    let fleet = Fleet::start(1).await;
    let (hub, member, account) = (&fleet.hub, &fleet.m[0], "v1/serviceaccounts/web");
    fleet
        .apply_policy("v1/ServiceAccount apps/v1/Deployment", "m1", "", "")
        .await;
    hub.apply("{apiVersion: v1, kind: ServiceAccount, metadata: {name: web}, imagePullSecrets: [{name: old}]}").await;
    member.wait_for_object(account).await;
    member
        .patch(
            account,
            json!({"imagePullSecrets": [{"name": "old"}, {"name": "own"}]}),
        )
        .await;
    hub.patch(account, json!({"imagePullSecrets": [{"name": "new"}]}))
        .await;
    member
        .wait_for_value(
            account,
            "/imagePullSecrets",
            json!([{"name": "own"}, {"name": "new"}]),
        )
        .await;

    hub.apply(&deployment("replicas: 0", APP)).await;
    for _ in 0..4 {
        member
            .wait_for_value(WEB, "/spec/template/spec/containers/0/image", "app")
            .await;
        member
            .run("set image deployment/web app=other --field-manager=updater")
            .await;
    }
    let message = hub
        .wait_for_condition(&binding("web-deployment"), "InSync", "False")
        .await;
    assert!(
        message.contains(
            r#""updater" keeps changing .spec.template.spec.containers[{"name":"app"}].image"#
        ),
        "{message}"
    );

    // Retention does not keep the zero that the template itself has set.
    hub.run("label deployment web resourcetemplate.karmada.io/retain-replicas=true")
        .await;
    hub.run("scale deployment web --replicas=1").await;
    member.wait_for_value(WEB, "/spec/replicas", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn marks_that_an_operator_has_copied_own_nothing() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    hub.run("create configmap web").await;
    let marks = &member.wait_for_object(MAP).await["metadata"];
    let child = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"by": "operator"},
        "metadata": {"name": "child", "labels": marks["labels"], "annotations": marks["annotations"]}});
    member.run_with("create -f -", &child.to_string()).await;
    hub.run("create configmap child --from-literal=by=user")
        .await;
    hub.wait_for_text(&binding("child-configmap"), "is not managed by Evenkeel")
        .await;
    assert_eq!(
        member.field("v1/configmaps/child", "/data/by").await,
        "operator"
    );
}
