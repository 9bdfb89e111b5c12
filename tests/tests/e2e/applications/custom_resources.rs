//! Custom resources that have no script.

use serde_json::{Value, json};

use super::{ONE_TO_TWO, STATUS, STATUS_AND_SCALE, WIDGET, WIDGETS, crd, widget};
use crate::e2e::{
    delivery::fixture::{Fleet, WIDGET_CRD, binding, policy},
    trust::assert_contains,
};

fn available(size: i64) -> Value {
    json!({"size": size, "conditions": [{"type": "Available", "status": "True"}]})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kind_with_a_scale_subresource_is_divided_with_its_dependencies_and_its_status_returns() {
    let fleet = Fleet::start(2).await;
    let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
        unreachable!()
    };
    fleet.install(&crd(STATUS_AND_SCALE)).await;
    hub.run("create secret generic token --from-literal=a=b")
        .await;
    let pod = "template: {spec: {containers: [{resources: {requests: {cpu: 10m}}, envFrom: [{secretRef: {name: token}}]}]}}";
    hub.apply(&widget(&format!("size: 6, {pod}"))).await;
    assert_eq!(
        fleet
            .apply_policy(WIDGETS, "m1, m2", ONE_TO_TWO, "propagateDeps: true")
            .await,
        ""
    );
    m1.wait_for_value(WIDGET, "/spec/size", 2).await;
    m2.wait_for_value(WIDGET, "/spec/size", 4).await;
    m2.wait_for_object("v1/secrets/token").await;
    hub.wait_for_value(
        &binding("web-widget"),
        "/spec/replicaRequirements/resourceRequest/cpu",
        "10m",
    )
    .await;

    m1.report(available(2)).await;
    hub.wait_for_value(WIDGET, "/status/size", 2).await;
    assert_contains(
        &hub.wait_for_condition(WIDGET, "Available", "Unknown").await,
        "m2: ",
    );
    m2.report(available(4)).await;
    hub.wait_for_condition(WIDGET, "Available", "True").await;
    let status = hub.field(WIDGET, "/status").await;
    assert_eq!(
        (&status["size"], &status["observedGeneration"]),
        (&json!(6), &json!("1"))
    );

    hub.run("scale widget web --replicas=0").await;
    m2.wait_for_value(WIDGET, "/spec/size", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_keeps_the_old_object_until_the_new_one_reports_a_status() {
    let fleet = Fleet::start(2).await;
    let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
        unreachable!()
    };
    fleet.install(&crd(STATUS)).await;
    hub.apply(&widget("size: 2")).await;
    fleet.apply_policy(WIDGETS, "m1", "", "").await;
    m1.report(available(2)).await;
    hub.wait_for_value(
        &binding("web-widget"),
        "/status/aggregatedStatus/0/health",
        "Healthy",
    )
    .await;

    fleet.apply_policy(WIDGETS, "m2", "", "").await;
    hub.wait_for_value(
        &binding("web-widget"),
        "/status/aggregatedStatus/1/applied",
        true,
    )
    .await;
    hub.assert_stays(
        &binding("web-widget"),
        "/status/aggregatedStatus/1/health",
        "Unknown",
    )
    .await;
    assert_eq!(m1.field(WIDGET, "/spec/size").await, 2);
    m2.report(available(2)).await;
    m1.wait_for_deletion(WIDGET).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_replicas_are_warned_of_and_a_placement_from_before_they_were_known_keeps_running()
{
    let fleet = Fleet::start(2).await;
    let (hub, m1, m2) = (&fleet.hub, &fleet.m[0], &fleet.m[1]);
    fleet.install(&crd(STATUS)).await;
    hub.apply(&widget("size: 6")).await;
    let expected = "the replicas of Widget are unknown";
    assert_contains(
        &fleet.apply_policy(WIDGETS, "m1, m2", ONE_TO_TWO, "").await,
        expected,
    );
    assert_contains(
        &hub.wait_for_condition(&binding("web-widget"), "Interpreted", "False")
            .await,
        expected,
    );
    hub.wait_for_event("Widget", "ReplicasUnknown", expected)
        .await;
    m1.wait_for_value(WIDGET, "/spec/size", 6).await;

    // Without a policy nothing is scheduled, and the binding's clusters still have zero replicas.
    hub.run("delete propagationpolicy p").await;
    hub.apply(&crd(STATUS_AND_SCALE)).await;
    let serving = |size: i64| json!({"size": size, "availableReplicas": size});
    m1.report(serving(6)).await;
    let reported = "/status/aggregatedStatus/0/status/availableReplicas";
    hub.wait_for_value(&binding("web-widget"), reported, 6)
        .await;
    m1.assert_stays(WIDGET, "/spec/size", 6).await;
    assert_eq!(
        fleet.apply_policy(WIDGETS, "m1, m2", ONE_TO_TWO, "").await,
        ""
    );
    // m2 serves nothing yet, so it shrinks first. m1 keeps its replicas until m2 serves its share.
    m2.wait_for_value(WIDGET, "/spec/size", 4).await;
    assert_eq!(m1.field(WIDGET, "/spec/size").await, 6);
    m2.report(serving(4)).await;
    m1.wait_for_value(WIDGET, "/spec/size", 2).await;
    hub.wait_until(&binding("web-widget"), "no problem is left", |binding| {
        !binding["status"].to_string().contains("Interpreted")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_become_known_delete_nothing_until_an_edit() {
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    fleet.install(&crd(STATUS)).await;
    hub.apply(&widget("size: 1")).await;
    fleet.apply_policy(WIDGETS, "m1, m2", ONE_TO_TWO, "").await;
    for member in &fleet.m {
        member.report(available(1)).await;
    }
    hub.apply(&crd(STATUS_AND_SCALE)).await;
    hub.wait_for_text(&binding("web-widget"), "DivisionPending")
        .await;
    fleet.m[0].assert_stays(WIDGET, "/spec/size", 1).await;
    assert_eq!(fleet.m[1].field(WIDGET, "/spec/size").await, 1);
    hub.apply(&widget("size: 3")).await;
    fleet.m[1].wait_for_value(WIDGET, "/spec/size", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_that_holds_the_first_replicas_back_does_not_scale_to_zero() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    fleet.install(&crd(STATUS_AND_SCALE)).await;
    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {name: team}, spec: {overall: {cpu: 50m}}}").await;
    let pod = "template: {spec: {containers: [{resources: {requests: {cpu: 10m}}}]}}";
    hub.apply(&widget(pod)).await;
    fleet.apply_policy(WIDGETS, "m1", "", "").await;
    m1.wait_for_object(WIDGET).await;
    hub.apply(&widget(&format!("size: 10, {pod}"))).await;
    hub.wait_for_text(&binding("web-widget"), "blocked until it fits")
        .await;
    m1.assert_stays(WIDGET, "/spec/size", Value::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_whose_work_cannot_be_rendered_keeps_the_template_from_being_ready() {
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    fleet.install(&crd(STATUS)).await;
    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: o}, spec: {overrideRules: [
        {targetCluster: {clusterNames: [m2]}, overriders: {plaintext: [{path: /spec/absent/size, operator: replace, value: 1}]}}]}}").await;
    hub.apply(&widget("size: 2")).await;
    fleet.apply_policy(WIDGETS, "m1, m2", "", "").await;
    fleet.m[0].report(available(2)).await;
    hub.wait_for_value(WIDGET, "/status/size", 2).await;
    assert_contains(
        &hub.wait_for_condition(WIDGET, "Available", "Unknown").await,
        "m2: ",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_move_of_an_object_that_never_had_a_status_ends_at_the_timeout() {
    let fleet = Fleet::with_flags(2, &["--failover", "--graceful-eviction-timeout=2s"]).await;
    fleet.install(&crd(STATUS)).await;
    fleet.hub.apply(&widget("size: 2")).await;
    fleet.apply_policy(WIDGETS, "m1", "", "").await;
    fleet
        .hub
        .wait_for_condition(&binding("web-widget"), "FullyApplied", "True")
        .await;
    fleet.apply_policy(WIDGETS, "m2", "", "").await;
    fleet.m[0].wait_for_deletion(WIDGET).await;
    fleet.m[1].wait_for_object(WIDGET).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_is_moved_to_a_new_storage_version_by_replacing_it() {
    let (_control_plane, hub) = crate::e2e::trust::start_alone(&[]).await;
    let converted = |is_new: bool| {
        crd(STATUS).replace("storage: true", &format!("storage: {}", !is_new)).replace("versions: [", &format!(
            "conversion: {{strategy: Webhook, webhook: {{conversionReviewVersions: [v1], clientConfig: {{url: 'https://absent.test'}}}}}},
            versions: [{{name: v2, served: true, storage: {is_new}, schema: {{openAPIV3Schema: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}}},"))
    };
    hub.apply(&converted(false)).await;
    hub.wait_for_condition(WIDGET_CRD, "Established", "True")
        .await;
    hub.apply(&widget("size: 2")).await;
    hub.apply(&converted(true)).await;
    hub.wait_for_value(WIDGET_CRD, "/status/storedVersions/1", "v2")
        .await;
    let mut object = hub.get(WIDGET).await;
    object["apiVersion"] = "$NS.test/v2".into();
    object["spec"] = json!({"count": 2});
    hub.run_with("replace -f -", &object.to_string()).await;
    let moved = hub.get("$NS.test/v2/widgets/web").await;
    assert_eq!(
        (&moved["spec"], &moved["metadata"]["uid"]),
        (&object["spec"], &object["metadata"]["uid"])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crd_with_a_conversion_webhook_is_delivered_and_only_a_conversion_is_rejected() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    // The group prefers v2, and the objects are stored as v1.
    let converted = crd(STATUS).replace(
        "versions: [",
        "conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {service: {namespace: $NS, name: absent}}}},
        versions: [{name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object}}},",
    );
    fleet.install(&converted).await;
    assert_eq!(
        m1.field(WIDGET_CRD, "/spec/conversion/strategy").await,
        "Webhook"
    );
    hub.run("get widgets.v2.$NS.test").await;
    let rejected = hub
        .try_with(
            "create --validate=false -f -",
            &widget("").replace("/v1", "/v2"),
        )
        .await;
    assert_contains(&rejected.stderr, "needs its CRD's conversion webhook");

    hub.apply(&widget("size: 2").replace("name: web", "name: web, finalizers: [example.com/hold]"))
        .await;
    fleet.apply_policy(WIDGETS, "m1", "", "").await;
    m1.report(available(2)).await;
    hub.wait_for_value(WIDGET, "/status/size", 2).await;
    for command in [
        "get widgets.v2.$NS.test",
        "get widgets.v2.$NS.test web",
        "label widgets.v2.$NS.test web a=b",
    ] {
        hub.assert_rejects(command, "or with kubectl the resource widgets.v1.")
            .await;
    }

    // The namespace controller deletes the object without changing its version.
    hub.run("delete namespace $NS --wait=false").await;
    let terminating = hub
        .wait_until(WIDGET, "it is terminating", |object| {
            object["metadata"]["deletionTimestamp"].is_string()
        })
        .await;
    assert_eq!(terminating["spec"]["size"], 2);
    m1.wait_for_text(WIDGET, "deletionTimestamp").await;
    m1.patch(WIDGET, json!({"metadata": {"finalizers": null}}))
        .await;
    hub.run("delete crd widgets.$NS.test --wait=false").await;
    hub.wait_for_deletion(WIDGET_CRD).await;
    let without_webhook = converted.replace("clientConfig:", "other:");
    assert_contains(
        &hub.try_with("apply --validate=false -f -", &without_webhook)
            .await
            .stderr,
        "webhookClientConfig: Required value",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_selector_for_service_exports_gets_no_false_warning() {
    let (_control_plane, hub) = crate::e2e::trust::start_alone(&[]).await;
    let exports = crd(STATUS)
        .replace("$NS.test", "multicluster.x-k8s.io")
        .replace("Widget", "ServiceExport")
        .replace("widgets", "serviceexports");
    hub.apply(&exports).await;
    hub.run("wait --for=condition=Established crd/serviceexports.multicluster.x-k8s.io")
        .await;
    let select = async |kind: &str| {
        hub.apply(&policy("PropagationPolicy", "p", kind, "", "", ""))
            .await
    };
    assert_eq!(select("multicluster.x-k8s.io/v1/ServiceExport").await, "");
    assert_contains(
        &select("multicluster.x-k8s.io/v1alpha1/ClusterProfile").await,
        "selects nothing",
    );
}
