//! The Lua scripts of ResourceInterpreterCustomizations, in the control plane and in the agent.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use serde_json::json;
use tokio::sync::Notify;

use super::{ONE_TO_TWO, STATUS, WIDGET, WIDGETS, crd, customization, widget};
use crate::e2e::{
    delivery::fixture::{Fleet, binding},
    trust::{assert_contains, start_alone},
};

const REPLICAS: [(&str, &str); 2] = [
    (
        "replicaResource",
        "function GetReplicas(o) return o.spec.herd.size, {resourceRequest = {cpu = '10m'}} end",
    ),
    (
        "replicaRevision",
        "function ReviseReplica(o, n) o.spec.herd.size = n; return o end",
    ),
];
const DEPENDENCIES: (&str, &str) = (
    "dependencyInterpretation",
    "function GetDependencies(o)
        return {{apiVersion = 'v1', kind = 'ConfigMap', labelSelector = {matchLabels = {feeds = o.spec.feed.label}}},
                {apiVersion = 'v1', kind = 'Secret', namespace = o.spec.feed.namespace, name = 'token'}}
    end",
);

#[tokio::test(flavor = "multi_thread")]
async fn scripts_divide_retain_and_aggregate_a_kind() {
    let fleet = Fleet::start(2).await;
    let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
        unreachable!()
    };
    fleet.install(&crd(STATUS)).await;
    let status = [
        (
            "statusReflection",
            "function ReflectStatus(o) return {fed = o.status.detail.fed} end",
        ),
        (
            "healthInterpretation",
            "function InterpretHealth(o) return o.status.detail.fed == o.spec.herd.size end",
        ),
        (
            "retention",
            "function Retain(desired, observed) desired.spec.gate = observed.spec.gate; return desired end",
        ),
        (
            "statusAggregation",
            "function AggregateStatus(o, items)
                o.status = {fed = 0}
                for _, item in ipairs(items or {}) do
                    if item.status then o.status.fed = o.status.fed + item.status.fed end
                end
                return o
            end",
        ),
    ];
    assert_eq!(
        hub.apply(&customization(
            "replicas",
            &[REPLICAS[0], REPLICAS[1], DEPENDENCIES]
        ))
        .await,
        ""
    );
    let spec = |colour: &str| {
        widget(&format!(
            "herd: {{size: 6}}, gate: open, colour: {colour}, affinity: {{}}, feed: {{label: hay}}"
        ))
    };
    hub.apply(&spec("red")).await;
    assert_eq!(
        fleet
            .apply_policy(WIDGETS, "m1, m2", ONE_TO_TWO, "propagateDeps: true")
            .await,
        ""
    );
    m1.wait_for_value(WIDGET, "/spec/herd/size", 2).await;
    m2.wait_for_value(WIDGET, "/spec/herd/size", 4).await;
    assert_eq!(m1.field(WIDGET, "/spec/affinity").await, json!({}));
    hub.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: later, labels: {feeds: hay}}}")
        .await;
    m1.wait_for_object("v1/configmaps/later").await;

    // Agents get scripts that are added after the Work.
    m1.report(json!({"detail": {"fed": 2}})).await;
    m2.report(json!({"detail": {"fed": 3}})).await;
    hub.apply(&customization("status", &status)).await;
    hub.wait_for_value(WIDGET, "/status", json!({"fed": 5}))
        .await;
    for (index, health) in ["Healthy", "Unhealthy"].into_iter().enumerate() {
        hub.wait_for_value(
            &binding("web-widget"),
            &format!("/status/aggregatedStatus/{index}/health"),
            health,
        )
        .await;
    }

    m1.patch(
        WIDGET,
        json!({"spec": {"gate": "closed", "colour": "drifted"}}),
    )
    .await;
    m1.wait_for_value(WIDGET, "/spec/colour", "red").await;
    hub.apply(&spec("blue")).await;
    m1.wait_for_value(WIDGET, "/spec/colour", "blue").await;
    assert_eq!(m1.field(WIDGET, "/spec/gate").await, "closed");
    m2.patch(WIDGET, json!({"spec": {"gate": "ajar"}})).await;
    m2.assert_stays(WIDGET, "/spec/gate", "ajar").await;

    m1.report(json!({"detail": null})).await;
    let message = hub
        .wait_for_condition(&binding("web-widget"), "Interpreted", "False")
        .await;
    assert_contains(
        &message,
        "In m1: ReflectStatus of ResourceInterpreterCustomization status failed: script:1:",
    );
    let item = hub
        .field(&binding("web-widget"), "/status/aggregatedStatus/0")
        .await;
    assert_eq!(
        (&item["status"], &item["health"]),
        (&json!({"fed": 2}), &json!("Unknown"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_changes_during_an_apply_is_retained() {
    static APPLYING: Notify = Notify::const_new();
    static CHANGED: Notify = Notify::const_new();
    static HAS_WAITED: AtomicBool = AtomicBool::new(false);
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    fleet.install(&crd("")).await;
    fleet
        .install_webhook(|request| async move {
            if request["object"]["spec"]["colour"] == "blue"
                && !HAS_WAITED.swap(true, Ordering::Relaxed)
            {
                APPLYING.notify_one();
                CHANGED.notified().await;
            }
            json!({"allowed": true})
        })
        .await;
    let retain = "function Retain(desired, observed) desired.spec.gate = observed.spec.gate; return desired end";
    hub.apply(&customization("gate", &[("retention", retain)]))
        .await;
    hub.apply(&widget("gate: open, colour: red")).await;
    fleet.apply_policy(WIDGETS, "m1", "", "").await;
    m1.wait_for_object(WIDGET).await;

    hub.apply(&widget("gate: open, colour: blue")).await;
    APPLYING.notified().await;
    m1.patch(WIDGET, json!({"spec": {"gate": "ajar"}})).await;
    CHANGED.notify_one();
    m1.wait_for_value(WIDGET, "/spec/colour", "blue").await;
    assert_eq!(m1.field(WIDGET, "/spec/gate").await, "ajar");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_script_keeps_the_last_good_state() {
    let fleet = Fleet::start(2).await;
    let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
        unreachable!()
    };
    fleet.install(&crd("")).await;
    hub.apply(&customization(
        "herd",
        &[REPLICAS[0], REPLICAS[1], DEPENDENCIES],
    ))
    .await;
    hub.run("create secret generic token --from-literal=a=b")
        .await;
    hub.apply(&widget("herd: {size: 6}, feed: {label: hay}"))
        .await;
    fleet
        .apply_policy(WIDGETS, "m1, m2", ONE_TO_TWO, "propagateDeps: true")
        .await;
    m2.wait_for_value(WIDGET, "/spec/herd/size", 4).await;
    m2.wait_for_object("v1/secrets/token").await;

    for (spec, function) in [
        ("feed: {label: hay}", "GetReplicas"),
        ("herd: {size: 9}", "GetDependencies"),
    ] {
        hub.apply(&widget(spec)).await;
        hub.wait_for_event("Widget", "ScriptFailed", function).await;
        assert_contains(
            &hub.wait_for_condition(&binding("web-widget"), "Interpreted", "False")
                .await,
            function,
        );
        m2.assert_stays(WIDGET, "/spec/herd/size", 4).await;
        assert_eq!(m2.field("v1/secrets/token", "/data/a").await, "Yg==");
    }

    hub.apply(&widget(
        "herd: {size: 9}, feed: {label: hay, namespace: default}",
    ))
    .await;
    m1.wait_for_value(WIDGET, "/spec/herd/size", 3).await;
    hub.wait_for_event(
        "Widget",
        "DependencyIgnored",
        "Secret token (it is outside the workload's namespace)",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn endless_scripts_delay_no_other_workload() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    fleet.install(&crd("")).await;
    let endless = "function GetReplicas(o) local s = 'x' while true do if o.spec.grows then s = s .. s end end end";
    hub.apply(&customization("herd", &[("replicaResource", endless)]))
        .await;
    let widgets: Vec<_> = (0..200)
        .map(|n| widget(&format!("grows: {}", n % 2 == 0)).replace("web", &format!("w{n}")))
        .collect();
    hub.run_with("create --validate=false -f -", &widgets.join("\n---\n"))
        .await;
    fleet
        .apply_policy(&format!("{WIDGETS} v1/ConfigMap"), "m1", "", "")
        .await;

    hub.run("create configmap other").await;
    let delivered = tokio::time::timeout(
        Duration::from_secs(5),
        m1.wait_for_object("v1/configmaps/other"),
    )
    .await;
    assert!(delivered.is_ok(), "the ConfigMap waited for the Widgets");
    for expected in ["too much memory", "too many instructions"] {
        hub.wait_for_event("Widget", "ScriptFailed", expected).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn admission_rejects_a_broken_or_second_script_and_warns_of_what_has_no_effect() {
    let (_control_plane, hub) = start_alone(&[]).await;
    let error = async |manifest: String| hub.try_with("apply -f -", &manifest).await.stderr;
    let broken = customization("broken", &[("retention", "function Retain(\n")]);
    assert_contains(
        &error(broken).await,
        "spec.customizations.retention.luaScript: Invalid value: \"<script>\": script:2:",
    );
    assert_contains(
        &hub.apply(&customization("first", &[REPLICAS[0], DEPENDENCIES]))
            .await,
        "the scripts have no effect yet",
    );
    assert_contains(
        &error(customization("second", &REPLICAS)).await,
        "first already defines GetReplicas",
    );
    hub.apply(&customization("second", &[REPLICAS[1], DEPENDENCIES]))
        .await;
    let webhook = "{apiVersion: config.karmada.io/v1alpha1, kind: ResourceInterpreterWebhookConfiguration, metadata: {name: hook}}";
    assert_contains(
        &hub.apply(webhook).await,
        "does not call interpreter webhooks",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn components_go_only_to_a_cluster_that_holds_them_all() {
    let fleet = Fleet::start(1).await;
    let hub = &fleet.hub;
    fleet.install(&crd("")).await;
    let components = "function GetComponents(o)
        return {{name = 'head', replicas = 1}, {name = 'worker', replicas = o.spec.workers, replicaRequirements = {resourceRequest = {cpu = '1'}}}}
    end";
    hub.apply(&customization("herd", &[("componentResource", components)]))
        .await;
    hub.apply(&widget("workers: 100000")).await;
    fleet
        .apply_policy(
            WIDGETS,
            "m1",
            "spreadConstraints: [{spreadByField: cluster, minGroups: 1, maxGroups: 1}]",
            "",
        )
        .await;
    assert_contains(
        &hub.wait_for_condition(&binding("web-widget"), "Scheduled", "False")
            .await,
        "the pod set worker (100000 pods) does not fit",
    );
    hub.apply(&widget("workers: 1")).await;
    fleet.m[0].wait_for_value(WIDGET, "/spec/workers", 1).await;
}
