//! A release is one unit, and only pods prove it.

use serde_json::json;

use super::{
    IMAGE, ROLLOUT,
    stages::{STAGED, start, wait_for_rollout},
    strategy,
};
use crate::e2e::delivery::fixture::{DIVIDED, Fleet, WEB, binding, deployment, workload};

const SET: &str = "apps/v1/statefulsets/web";
const SET_ROLLOUT: &str = "rollout.evenkeel.io/v1alpha1/stagedrollouts/web-statefulset";

fn stateful_set(image: &str, partition: u32) -> String {
    let spec = format!(
        "replicas: 1, serviceName: web, updateStrategy: {{rollingUpdate: {{partition: {partition}}}}}"
    );
    workload(
        "StatefulSet",
        "web",
        &spec,
        &format!("containers: [{{name: app, image: '{image}'}}]"),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_release_takes_its_service_back_and_holds_neither_a_secret_nor_quota() {
    let fleet = start(&[], &strategy("", "", "progressDeadline: 12s")).await;
    let (hub, service, port) = (&fleet.hub, "v1/services/web", "/spec/ports/0/targetPort");
    let release = async |image: &str, cpu: &str, port: u16| {
        let pod = format!(
            "containers: [{{name: app, image: {image}, resources: {{requests: {{cpu: {cpu}}}}}, envFrom: [{{secretRef: {{name: db}}}}]}}]"
        );
        hub.apply(&deployment("replicas: 1", &pod)).await;
        hub.apply(&format!("{{apiVersion: v1, kind: Service, metadata: {{name: web}}, spec: {{selector: {{app: web}}, ports: [{{port: 80, targetPort: {port}}}]}}}}")).await;
    };
    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {name: q}, spec: {overall: {cpu: 100m}}}").await;
    hub.run("create secret generic db --from-literal=password=old")
        .await;
    release("app", "10m", 8080).await;
    let spec = format!("{STAGED}, propagateDeps: true");
    fleet
        .apply_policy("apps/v1/Deployment v1/Service", "m1, m2", "", &spec)
        .await;
    wait_for_rollout(&fleet).await;

    release("missing", "40m", 9090).await;
    fleet.m[0].wait_for_value(service, port, 9090).await;
    hub.wait_for_value(ROLLOUT, "/status/phase", "RolledBack")
        .await;
    fleet.m[0].wait_for_value(service, port, 8080).await;

    hub.patch("v1/secrets/db", json!({"data": {"password": "bmV3"}}))
        .await;
    hub.run("scale deployment web --replicas=3").await;
    for member in &fleet.m {
        member
            .wait_for_value("v1/secrets/db", "/data/password", "bmV3")
            .await;
        member.wait_for_available("web", 3).await;
        assert_eq!(member.field(WEB, IMAGE).await, "app");
        assert_eq!(member.field(service, port).await, 8080);
    }
    hub.wait_for_text(&binding("web-deployment"), "Edit it again to retry")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_skips_a_revision_that_no_pod_has_run() {
    let fleet = start(&[], &strategy("", "", "progressDeadline: 12s")).await;
    let hub = &fleet.hub;
    hub.apply(&stateful_set("app", 0)).await;
    fleet
        .apply_policy("apps/v1/StatefulSet", "m1, m2", "", STAGED)
        .await;
    fleet.wait_for_each(SET, 1).await;
    hub.wait_for_value(SET_ROLLOUT, "/status/phase", "Succeeded")
        .await;

    hub.apply(&stateful_set("missing", 1)).await;
    hub.wait_for_event("StatefulSet", "RolloutUnstaged", "no pod has run it")
        .await;
    hub.wait_for_value(SET_ROLLOUT, "/status/stableRevision", 2)
        .await;
    hub.apply(&stateful_set("missing", 0)).await;
    hub.wait_for_text(SET_ROLLOUT, "was rolled back to revision 1")
        .await;
    for member in &fleet.m {
        member.wait_for_value(SET, IMAGE, "app").await;
        member
            .wait_for_value(SET, "/status/availableReplicas", 1)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_replaces_a_stateful_set_s_pod_that_runs_and_is_not_ready() {
    let fleet = start(&[], &strategy("", "", "")).await;
    let (hub, canary) = (&fleet.hub, &fleet.m[0]);
    hub.apply(&stateful_set("crash", 0)).await;
    fleet
        .apply_policy("apps/v1/StatefulSet", "m1", "", STAGED)
        .await;
    canary
        .wait_for_value("v1/pods/web-0", "/status/phase", "Running")
        .await;
    // The agent goes by the time for which the pod has not been Ready.
    let conditions =
        json!([{"type": "Ready", "status": "False", "lastTransitionTime": "2020-01-01T00:00:00Z"}]);
    canary
        .patch(
            "v1/pods/web-0/status",
            json!({"status": {"conditions": conditions}}),
        )
        .await;

    hub.apply(&stateful_set("app", 0)).await;
    canary
        .wait_for_value(SET, "/status/availableReplicas", 1)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_partition_of_a_divided_stateful_set_is_warned_of() {
    let fleet = Fleet::start(2).await;
    fleet
        .hub
        .apply(&stateful_set("app", 1).replace("replicas: 1", "replicas: 2"))
        .await;
    fleet
        .apply_policy("apps/v1/StatefulSet", "m1, m2", DIVIDED, "")
        .await;
    fleet
        .hub
        .wait_for_event("StatefulSet", "CountedInEachCluster", "in each cluster")
        .await;
}
