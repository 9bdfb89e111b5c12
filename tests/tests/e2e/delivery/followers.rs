//! Objects without pods in a cluster that they have only because a workload of their policy is there.

use serde_json::json;

use super::fixture::{
    APP, Fleet, ONE_CLUSTER, WEB, WIDGET_CRD, binding, deployment, policy, workload,
};
use crate::e2e::operations::remote;

/// Places the object `manifest` of `kind` in `m1`, and a Deployment of the same policy in `m2`. The object follows it there.
async fn place_apart(fleet: &Fleet, kind: &str, (manifest, address): (&str, &str)) {
    let run = async |arguments| remote(&fleet.control_plane, arguments).await.unwrap();
    let kinds = format!("apps/v1/Deployment {kind}");
    run("cordon m2").await;
    fleet.hub.apply(manifest).await;
    fleet.apply_policy(&kinds, "m1, m2", ONE_CLUSTER, "").await;
    fleet.m[0].wait_for_object(address).await;
    run("cordon m1").await;
    run("uncordon m2").await;
    fleet.hub.apply(&deployment("replicas: 1", APP)).await;
    fleet.m[1].wait_for_object(address).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_network_policy_stays_for_a_daemon_set_and_for_the_labels_that_a_cluster_has() {
    const KIND: &str = "networking.k8s.io/v1/NetworkPolicy";
    let fleet = Fleet::start(2).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    let address = |name: &str| format!("networking.k8s.io/v1/networkpolicies/{name}");
    let selectors = [
        ("daemon", "app: daemon"),
        ("overridden", "zone: a"),
        ("unused", "app: other"),
    ];
    for (name, label) in selectors {
        hub.apply(&format!(
            "{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: {name}}}, spec: {{podSelector: {{matchLabels: {{{label}}}}}}}}}"
        ))
        .await;
    }
    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: o}, spec: {
        resourceSelectors: [{apiVersion: apps/v1, kind: Deployment}],
        overrideRules: [{overriders: {plaintext: [{operator: add, path: /spec/template/metadata/labels/zone, value: a}]}}]}}").await;
    hub.apply(&deployment("replicas: 1", APP)).await;
    hub.apply(&workload("DaemonSet", "daemon", "", APP)).await;
    (fleet.apply_policy("apps/v1/Deployment apps/v1/DaemonSet", "m1", "", "")).await;
    (hub.apply(&policy("PropagationPolicy", "q", KIND, "m1", "", ""))).await;
    member.wait_for_object(WEB).await;
    member.wait_for_object("apps/v1/daemonsets/daemon").await;
    for (name, _) in selectors {
        member.wait_for_object(&address(name)).await;
    }

    (hub.apply(&policy("PropagationPolicy", "q", KIND, "m2", "", ""))).await;
    member.wait_for_deletion(&address("unused")).await;
    for name in ["daemon", "overridden"] {
        (member.assert_stays(&address(name), "/metadata/name", name)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_stays_when_the_member_stops_serving_its_version() {
    const WIDGET: &str = "$NS.test/v1beta1/widgets/w";
    let mut fleet = Fleet::start(2).await;
    fleet.install_widgets().await;
    let widget = "{apiVersion: $NS.test/v1, kind: Widget, metadata: {name: w}}";
    place_apart(&fleet, "$NS.test/v1/Widget", (widget, WIDGET)).await;

    let uid = fleet.m[1].field(WIDGET, "/metadata/uid").await;
    let mut versions = fleet.m[1].field(WIDGET_CRD, "/spec/versions").await;
    versions[1]["served"] = false.into();
    (fleet.m[1].patch(WIDGET_CRD, json!({"spec": {"versions": versions}}))).await;
    fleet.agents[1].restart();
    let version = fleet.hub.path("/$NS.test/v1/x");
    let version = format!(
        "\"{}\"",
        &version["/apis/".len()..version.len() - "/x".len()]
    );
    let is_reported = |cluster: &serde_json::Value| !cluster.to_string().contains(&version);
    let cluster = "/cluster.karmada.io/v1alpha1/clusters/m2";
    (fleet.hub.wait_until(cluster, "v1 is gone", is_reported)).await;
    fleet.hub.run("scale deployment web --replicas=2").await;
    fleet.m[1].wait_for_value(WEB, "/spec/replicas", 2).await;
    (fleet.m[1].assert_stays(WIDGET, "/metadata/uid", uid)).await;
    fleet.hub.wait_for_text(&binding("w-widget"), "m2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_follow_a_custom_resource_that_has_one_writer() {
    follow_a_custom_resource("failover: {cluster: {purgeMode: Directly}}").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_follow_a_custom_resource_whose_application_failover_has_one_writer() {
    let failover = "failover: {application: {decisionConditions: {}, purgeMode: Directly}}";
    follow_a_custom_resource(&format!("propagateDeps: true, {failover}")).await;
}

async fn follow_a_custom_resource(directly: &str) {
    const SECRET: &str = "v1/secrets/a";
    let mut fleet = Fleet::start(2).await;
    fleet.install_widgets().await;
    let run = async |arguments| remote(&fleet.control_plane, arguments).await.unwrap();
    run("cordon m2").await;
    fleet.hub.run("create secret generic a").await;
    let kinds = "$NS.test/v1/Widget v1/Secret";
    (fleet.apply_policy(kinds, "m1, m2", ONE_CLUSTER, directly)).await;
    fleet.m[0].wait_for_object(SECRET).await;
    run("cordon m1").await;
    run("uncordon m2").await;
    (fleet
        .hub
        .apply("{apiVersion: $NS.test/v1, kind: Widget, metadata: {name: w}}"))
    .await;
    fleet.m[1].wait_for_object("$NS.test/v1/widgets/w").await;
    fleet.m[1].wait_for_object(SECRET).await;
}
