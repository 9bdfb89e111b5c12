//! The status of a binding always describes the current manifest.

use serde_json::{Value, json};

use super::fixture::{APP, Fleet, WEB, binding, condition, deployment, widget_crd, workload};

const HEALTH: &str = "/status/aggregatedStatus/0/health";

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_that_the_member_rejects_with_500_is_not_applied() {
    let fleet = Fleet::start(1).await;
    let widget = |spec: &str| {
        format!(
            "{{apiVersion: $NS.test/v1, kind: Widget, metadata: {{name: w}}, spec: {{{spec}}}}}"
        )
    };
    fleet.m[0].apply(&widget_crd("size: {type: integer}")).await;
    fleet
        .hub
        .apply(&widget_crd("size: {type: integer}, colour: {type: string}"))
        .await;
    fleet
        .hub
        .wait_for_condition(super::fixture::WIDGET_CRD, "Established", "True")
        .await;
    // Restarting the agent avoids the wait for its next discovery.
    let mut fleet = fleet;
    fleet.m[0]
        .wait_for_condition(super::fixture::WIDGET_CRD, "Established", "True")
        .await;
    fleet.agents[0].restart();
    fleet.hub.apply(&widget("size: 1")).await;
    // The selector names a version that is served and not stored.
    fleet
        .apply_policy("$NS.test/v1beta1/Widget", "m1", "", "")
        .await;
    let binding_address = binding("w-widget");
    fleet
        .hub
        .wait_for_condition(&binding_address, "FullyApplied", "True")
        .await;

    fleet.hub.apply(&widget("size: 2, colour: red")).await;
    fleet
        .hub
        .wait_for_event("Widget", "ApplyFailed", "field not declared in schema")
        .await;
    assert!(
        fleet
            .hub
            .wait_for_condition(&binding_address, "FullyApplied", "False")
            .await
            .contains(".spec.colour")
    );
    assert_eq!(fleet.hub.field(&binding_address, HEALTH).await, "Unknown");

    fleet.hub.apply(&widget("size: 3")).await;
    fleet.m[0]
        .wait_for_value("$NS.test/v1/widgets/w", "/spec/size", 3)
        .await;
    fleet
        .hub
        .wait_for_condition(&binding_address, "FullyApplied", "True")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_result_is_never_reported_for_a_newer_manifest() {
    let fleet = Fleet::start(1).await;
    let binding_address = binding("a-configmap");
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    fleet.hub.run("create configmap a").await;
    fleet
        .hub
        .wait_for_condition(&binding_address, "FullyApplied", "True")
        .await;
    fleet
        .apply_policy("v1/ConfigMap", "m1", "", "suspension: {dispatching: true}")
        .await;
    fleet
        .hub
        .wait_for_text("/work.karmada.io/v1alpha1/works", "SuspendDispatching")
        .await;
    fleet
        .hub
        .wait_for_condition(&binding_address, "FullyApplied", "True")
        .await;
    fleet
        .hub
        .patch("v1/configmaps/a", json!({"data": {"k": "new"}}))
        .await;
    assert!(
        fleet
            .hub
            .wait_for_condition(&binding_address, "FullyApplied", "False")
            .await
            .contains("suspended")
    );
    fleet
        .hub
        .assert_stays(&binding_address, HEALTH, "Unknown")
        .await;
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    fleet
        .hub
        .wait_for_condition(&binding_address, "FullyApplied", "True")
        .await;
    assert_eq!(fleet.m[0].field("v1/configmaps/a", "/data/k").await, "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn health_follows_the_update_strategy() {
    let fleet = Fleet::start(1).await;
    fleet
        .apply_policy(
            "apps/v1/Deployment apps/v1/StatefulSet apps/v1/DaemonSet",
            "m1",
            "",
            "",
        )
        .await;
    let on_delete = "updateStrategy: {type: OnDelete}";
    let table = [
        ("Deployment", "stuck", "replicas: 1", "crash", "Unhealthy"),
        (
            "Deployment",
            "recreated",
            "strategy: {type: Recreate}",
            "next",
            "Healthy",
        ),
        (
            "StatefulSet",
            "partition",
            "replicas: 2, updateStrategy: {rollingUpdate: {partition: 1}}",
            "next",
            "Healthy",
        ),
        (
            "StatefulSet",
            "canary",
            "replicas: 2, updateStrategy: {rollingUpdate: {partition: 1}}",
            "crash",
            "Unhealthy",
        ),
        ("StatefulSet", "manual", on_delete, "next", "Healthy"),
        ("DaemonSet", "manual", on_delete, "next", "Healthy"),
    ];
    for generation in [1, 2] {
        let manifests = table.map(|(kind, name, spec, image, _)| {
            let image = if generation == 1 { "app" } else { image };
            workload(
                kind,
                &format!("{name}-{}", kind.len()),
                spec,
                &format!("containers: [{{name: app, image: {image}}}]"),
            )
        });
        fleet.hub.apply(&manifests.join("\n---\n")).await;
        for (kind, name, _, _, expected) in table {
            let expected = if generation == 1 { "Healthy" } else { expected };
            let binding_address =
                binding(&format!("{name}-{}-{}", kind.len(), kind.to_lowercase()));
            let is_expected = |binding: &Value| {
                let item = &binding["status"]["aggregatedStatus"][0];
                let has_begun = expected == "Healthy" || item["status"]["updatedReplicas"] == 1;
                item["health"] == expected
                    && item["status"]["observedGeneration"] == generation
                    && has_begun
            };
            fleet
                .hub
                .wait_until(&binding_address, expected, is_expected)
                .await;
        }
    }
    fleet
        .hub
        .assert_stays(&binding("stuck-10-deployment"), HEALTH, "Unhealthy")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_failures_are_reported_in_the_binding_the_explanation_and_an_event() {
    let fleet = Fleet::start(1).await;
    fleet.m[0].run("create namespace $NS").await;
    fleet.m[0]
        .run("label namespace $NS pod-security.kubernetes.io/enforce=baseline")
        .await;
    fleet.m[0]
        .run("create quota cpu --hard=requests.cpu=0 --scopes=NotBestEffort")
        .await;
    fleet.m[0]
        .wait_for_value("v1/resourcequotas/cpu", "/status/hard/requests.cpu", "0")
        .await;
    fleet
        .apply_policy(
            "apps/v1/Deployment apps/v1/StatefulSet apps/v1/DaemonSet batch/v1/Job",
            "m1",
            "",
            "",
        )
        .await;
    let greedy = "containers: [{name: app, image: app, resources: {requests: {cpu: 1}}}]";
    let job = format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: web}}, spec: {{template: {{spec: {{restartPolicy: Never, {greedy}}}}}}}}}"
    );
    let table = [
        (
            "Deployment",
            "web",
            deployment("", greedy),
            "exceeded quota",
        ),
        ("Job", "web", job, "exceeded quota"),
        (
            "StatefulSet",
            "a",
            workload("StatefulSet", "a", "", &format!("hostPID: true, {APP}")),
            "violates PodSecurity",
        ),
        (
            "Deployment",
            "b",
            workload(
                "Deployment",
                "b",
                "",
                &format!("nodeSelector: {{pool: none}}, {APP}"),
            ),
            "nodes are available",
        ),
        (
            "DaemonSet",
            "c",
            workload(
                "DaemonSet",
                "c",
                "",
                "containers: [{name: app, image: missing}]",
            ),
            "ImagePullBackOff",
        ),
    ];
    fleet
        .hub
        .apply(
            &table
                .iter()
                .map(|row| row.2.as_str())
                .collect::<Vec<_>>()
                .join("\n---\n"),
        )
        .await;
    for (kind, name, _, cause) in table {
        let name = format!("{name}-{}", kind.to_lowercase());
        let message = fleet
            .hub
            .wait_for_condition(&binding(&name), "Degraded", "True")
            .await;
        assert!(
            message.contains(cause) && message.contains("m1"),
            "{name}: {message}"
        );
        assert_eq!(
            fleet.hub.field(&binding(&name), HEALTH).await,
            "Unhealthy",
            "{name}"
        );
        fleet
            .hub
            .wait_for_text(
                &format!("placement.evenkeel.io/v1alpha1/placementexplanations/{name}"),
                cause,
            )
            .await;
        fleet
            .hub
            .wait_for_event(kind, "PodsNotRunning", cause)
            .await;
    }
    fleet.hub.apply(&deployment("", APP)).await;
    fleet
        .hub
        .wait_for_value(WEB, "/status/availableReplicas", 1)
        .await;
    let is_clear = |binding: &Value| condition(binding, "Degraded").is_null();
    fleet
        .hub
        .wait_until(&binding("web-deployment"), "it is not degraded", is_clear)
        .await;
}
