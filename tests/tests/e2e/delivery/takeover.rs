//! Field ownership when an existing member object is adopted, or when an autoscaler in the member scales it.

use serde_json::{Value, json};

use super::fixture::{APP, Fleet, WEB, binding, deployment};

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_restarts_nothing_and_every_later_edit_takes_effect() {
    let fleet = Fleet::start(1).await;
    let before = "containers: [{name: app, image: app, env: [{name: DEBUG, value: x}], livenessProbe: {httpGet: {port: 80}}},
        {name: sidecar, image: proxy}]";
    let others = |port: u16, data: &str| {
        format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: web}}, spec: {{ports: [{{name: http, port: {port}}}]}}}}\n---
{{apiVersion: v1, kind: ConfigMap, metadata: {{name: web}}, data: {{a: x, {data}}}}}\n---
{{apiVersion: batch/v1, kind: Job, metadata: {{name: web}}, spec: {{suspend: true, template: {{spec: {{restartPolicy: Never, {APP}}}}}}}}}"
        )
    };
    let member = &fleet.m[0];
    member.run("create namespace $NS").await;
    member.apply(&deployment("", before)).await;
    member
        .run_with(
            "apply --server-side --field-manager=gitops -f -",
            &others(80, "b: x"),
        )
        .await;
    member.run("rollout restart deployment web").await;
    let template = member.field(WEB, "/spec/template").await;

    fleet
        .hub
        .apply(&format!(
            "{}\n---\n{}",
            deployment("", before),
            others(81, "b: x")
        ))
        .await;
    fleet
        .apply_policy(
            "apps/v1/Deployment v1/Service v1/ConfigMap batch/v1/Job",
            "m1",
            "",
            "conflictResolution: Overwrite",
        )
        .await;
    for kind in ["deployment", "service", "configmap", "job"] {
        fleet
            .hub
            .wait_for_condition(&binding(&format!("web-{kind}")), "FullyApplied", "True")
            .await;
    }
    assert_eq!(member.field(WEB, "/spec/template").await, template);
    assert_eq!(
        member.field("v1/services/web", "/spec/ports/0/port").await,
        81
    );

    fleet
        .hub
        .apply(&format!("{}\n---\n{}", deployment("", APP), others(81, "")))
        .await;
    let containers = fleet.hub.field(WEB, "/spec/template/spec/containers").await;
    member
        .wait_for_value(WEB, "/spec/template/spec/containers", containers)
        .await;
    member
        .wait_for_value("v1/configmaps/web", "/data", json!({"a": "x"}))
        .await;

    // The member sets a label first. It is removed when the resource template sets it too and later drops it.
    member.run("label configmap web both=x").await;
    fleet.hub.run("label configmap web both=x seen=x").await;
    member
        .wait_for_value("v1/configmaps/web", "/metadata/labels/seen", "x")
        .await;
    fleet.hub.run("label configmap web both-").await;
    member
        .wait_for_value("v1/configmaps/web", "/metadata/labels/both", Value::Null)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_templates_annotation_wins_over_the_policy() {
    let fleet = Fleet::start(1).await;
    fleet.m[0].run("create namespace $NS").await;
    for (policy, annotation, applied, owner) in [
        ("Overwrite", "abort", "False", "member"),
        ("Abort", "overwrite", "True", "hub"),
    ] {
        fleet.m[0]
            .run(&format!(
                "create configmap {annotation} --from-literal=from=member"
            ))
            .await;
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"from": "hub"},
            "metadata": {"name": annotation, "annotations": {"work.karmada.io/conflict-resolution": annotation}}});
        fleet
            .apply_policy(
                "v1/ConfigMap",
                "m1",
                "",
                &format!("conflictResolution: {policy}"),
            )
            .await;
        fleet.hub.apply(&map.to_string()).await;
        fleet
            .hub
            .wait_for_condition(
                &binding(&format!("{annotation}-configmap")),
                "FullyApplied",
                applied,
            )
            .await;
        fleet.m[0]
            .assert_stays(&format!("v1/configmaps/{annotation}"), "/data/from", owner)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_are_left_to_an_autoscaler_only_while_it_exists_and_can_act() {
    let fleet = Fleet::start(1).await;
    let member = &fleet.m[0];
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    fleet.hub.apply(&deployment("replicas: 1", APP)).await;
    member.wait_for_object(WEB).await;
    let autoscaler = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web},
        spec: {minReplicas: 3, maxReplicas: 5, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}";
    member.apply(autoscaler).await;
    member.wait_for_value(WEB, "/spec/replicas", 3).await;
    fleet.hub.run("set image deployment/web app=next").await;
    member.assert_stays(WEB, "/spec/replicas", 3).await;

    for (template, expected) in [(0, 0), (2, 3)] {
        fleet
            .hub
            .run(&format!("scale deployment web --replicas={template}"))
            .await;
        member.wait_for_value(WEB, "/spec/replicas", expected).await;
    }
    member.run("delete hpa web").await;
    member.wait_for_value(WEB, "/spec/replicas", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_keeps_the_replicas_that_are_retained() {
    let fleet = Fleet::start(1).await;
    fleet.m[0].run("create namespace $NS").await;
    fleet.m[0].apply(&deployment("replicas: 3", APP)).await;
    fleet.hub.apply(&deployment("replicas: 2", APP)).await;
    fleet
        .hub
        .run("label deployment web resourcetemplate.karmada.io/retain-replicas=true")
        .await;
    fleet
        .apply_policy(
            "apps/v1/Deployment",
            "m1",
            "",
            "conflictResolution: Overwrite",
        )
        .await;
    fleet
        .hub
        .wait_for_condition(&binding("web-deployment"), "FullyApplied", "True")
        .await;
    fleet.m[0].assert_stays(WEB, "/spec/replicas", 3).await;
}
