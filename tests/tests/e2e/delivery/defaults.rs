//! What is safe with default settings, on real members: data holds its workload, and no move leaves a service without an address.

use serde_json::{Value, json};

use super::{
    accidents::wait_for_output,
    claims::{stateful_set, with_volumes},
    fixture::{APP, DIVIDED, Fleet, WEB, binding, deployment, widget_crd},
};
use crate::e2e::operations::{assert_has, remote};

const DB: &str = "apps/v1/statefulsets/db";
const WIDGET: &str = "$NS.test/v1/widgets/w";
const WIDGETS: &str = "$NS.test/v1/Widget";

async fn wait_for_reason(fleet: &Fleet, name: &str, reason: &str) {
    fleet
        .hub
        .wait_for_value(&binding(name), "/status/waits/0/reason", reason)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_lists_a_database_and_moves_it_only_when_told_to_leave_its_data() {
    let fleet = with_volumes().await;
    let hub = &fleet.hub;
    hub.apply(&stateful_set("10m")).await;
    fleet
        .apply_policy("apps/v1/StatefulSet", "m1, m2", DIVIDED, "")
        .await;
    hub.wait_for_condition(&binding("db-statefulset"), "Ready", "True")
        .await;

    let refusal = remote(&fleet.control_plane, "drain m1").await.unwrap_err();
    assert_has(
        &refusal,
        &["These objects hold data in m1", "/db", "--leave-data"],
    );
    fleet.m[0].assert_stays(DB, "/spec/replicas", 1).await;
    assert_eq!(fleet.m[1].field(DB, "/spec/replicas").await, 1);
    wait_for_output(
        &fleet.control_plane,
        &["status", "-A"],
        "kubectl evenkeel confirm",
    )
    .await;

    remote(&fleet.control_plane, "drain m1 --leave-data")
        .await
        .unwrap();
    fleet.m[0].wait_for_deletion(DB).await;
    assert_eq!(fleet.m[1].field(DB, "/status/readyReplicas").await, 2);
    wait_for_output(&fleet.control_plane, &["status", "-A"], "data-db-0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_custom_resource_with_a_finalizer_or_a_claim_of_the_member_moves_after_a_confirmation() {
    for has_finalizer in [true, false] {
        let mut fleet = Fleet::start(2).await;
        fleet.install_widgets().await;
        let (hub, member) = (&fleet.hub, &fleet.m[0]);
        hub.apply("{apiVersion: $NS.test/v1, kind: Widget, metadata: {name: w}}")
            .await;
        fleet.apply_policy(WIDGETS, "m1", "", "").await;
        let widget = member.wait_for_object(WIDGET).await;
        if has_finalizer {
            member
                .patch(
                    WIDGET,
                    json!({"metadata": {"finalizers": ["operator.test/destroy"]}}),
                )
                .await;
        } else {
            let uid = &widget["metadata"]["uid"];
            member.apply(&format!(
                "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: disk, ownerReferences: [{{apiVersion: $NS.test/v1, kind: Widget, name: w, uid: {uid}}}]}},
                  spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}}}"
            )).await;
        }
        hub.wait_for_text(
            "/work.karmada.io/v1alpha1/namespaces/karmada-es-m1/works",
            "HoldsData",
        )
        .await;

        fleet.apply_policy(WIDGETS, "m2", "", "").await;
        wait_for_reason(&fleet, "w-widget", "Data").await;
        member
            .assert_stays(WIDGET, "/metadata/deletionTimestamp", Value::Null)
            .await;
        assert_eq!(fleet.m[1].get(WIDGET).await, Value::Null);

        member
            .patch(WIDGET, json!({"metadata": {"labels": {"still": "there"}}}))
            .await;
        remote(&fleet.control_plane, "confirm --all").await.unwrap();
        fleet.m[1].wait_for_object(WIDGET).await;
        if has_finalizer {
            member.wait_for_text(WIDGET, "deletionTimestamp").await;
            member
                .patch(WIDGET, json!({"metadata": {"finalizers": null}}))
                .await;
        }
        member.wait_for_deletion(WIDGET).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_behind_a_load_balancer_stay_until_their_replacements_have_an_address() {
    const KINDS: &str = "apps/v1/Deployment v1/Service";
    const GIVE_ADDRESS: &str = r#"patch service web --subresource=status -p {"status":{"loadBalancer":{"ingress":[{"ip":"192.0.2.10"}]}}}"#;
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    hub.apply(&deployment("replicas: 1", APP)).await;
    hub.apply("{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80}]}}").await;
    fleet.apply_policy(KINDS, "m1", "", "").await;
    hub.wait_for_available("web", 1).await;
    fleet.m[0].wait_for_object("v1/services/web").await;
    fleet.m[0].run(GIVE_ADDRESS).await;
    hub.wait_for_text("v1/services/web", "192.0.2.10").await;

    fleet.apply_policy(KINDS, "m2", "", "").await;
    wait_for_reason(&fleet, "web-deployment", "Address").await;
    fleet.m[0]
        .assert_stays(WEB, "/status/availableReplicas", 1)
        .await;
    fleet.m[1].run(GIVE_ADDRESS).await;
    fleet.m[0].wait_for_deletion(WEB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_in_the_foreground_ends_after_the_pods() {
    const POD: &str = "v1/pods/db-0";
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    hub.apply(&super::fixture::workload(
        "StatefulSet",
        "db",
        "replicas: 1",
        APP,
    ))
    .await;
    fleet
        .apply_policy("apps/v1/StatefulSet", "m1", "", "")
        .await;
    hub.wait_for_value(DB, "/status/readyReplicas", 1).await;
    member
        .patch(POD, json!({"metadata": {"finalizers": ["slow.test/end"]}}))
        .await;

    hub.run("delete statefulset db --cascade=foreground --wait=false")
        .await;
    member.wait_for_text(POD, "deletionTimestamp").await;
    hub.assert_stays(DB, "/metadata/name", "db").await;
    member
        .patch(POD, json!({"metadata": {"finalizers": null}}))
        .await;
    hub.wait_for_deletion(DB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_custom_resource_without_the_subresource_shows_the_status_of_its_member() {
    let mut fleet = Fleet::start(1).await;
    let status = "properties: {status: {type: object, properties: {phase: {type: string}}}, spec:";
    fleet
        .install_crd(&widget_crd("").replace("properties: {spec:", status))
        .await;
    fleet
        .hub
        .apply("{apiVersion: $NS.test/v1, kind: Widget, metadata: {name: w}}")
        .await;
    fleet.apply_policy(WIDGETS, "m1", "", "").await;
    fleet.m[0].wait_for_object(WIDGET).await;
    fleet.m[0]
        .patch(WIDGET, json!({"status": {"phase": "Running"}}))
        .await;
    fleet
        .hub
        .wait_for_value(WIDGET, "/status/phase", "Running")
        .await;
}
