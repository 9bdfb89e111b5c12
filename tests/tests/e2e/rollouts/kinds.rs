//! Rollouts of objects that are paused, have no address, keep their pods or share a dependency.

use evenkeel_shared::well_known::TAINT_DRAIN;

use super::{
    IMAGE, ROLLOUT, approval,
    stages::{STAGED, start, wait_for_rollout},
    strategy,
};
use crate::e2e::{
    delivery::fixture::{APP, WEB, binding, deployment, workload},
    operations::remote,
};

/// Returns a Deployment whose pod reads a ConfigMap.
fn using(name: &str) -> String {
    let source = format!("envFrom: [{{configMapRef: {{name: {name}}}}}]");
    let pod = format!("containers: [{{name: app, image: app, {source}}}]");
    deployment("replicas: 1", &pod)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_edit_waits_and_a_rollback_resumes_the_stable_revision() {
    let fleet = start(&[], &strategy("", "", "progressDeadline: 12s")).await;
    let (hub, canary) = (&fleet.hub, &fleet.m[0]);
    hub.apply(&deployment("replicas: 2, strategy: {type: Recreate}", APP))
        .await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", STAGED)
        .await;
    wait_for_rollout(&fleet).await;
    hub.run("rollout pause deployment/web").await;
    hub.wait_for_value(ROLLOUT, "/status/stableRevision", 2)
        .await;

    hub.run("set image deployment/web app=missing").await;
    hub.wait_for_text(ROLLOUT, "the Deployment is paused").await;
    hub.run("rollout resume deployment/web").await;
    hub.wait_for_value(ROLLOUT, "/status/phase", "RolledBack")
        .await;
    canary.wait_for_value(WEB, IMAGE, "app").await;
    canary
        .wait_for_value(WEB, "/status/availableReplicas", 2)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_that_had_no_cluster_gets_the_deleted_dependency_of_its_stable_revision() {
    let fleet = start(&[], &strategy("", "requireApproval: true", "")).await;
    let (hub, member) = (&fleet.hub, &fleet.m[1]);
    let staged = format!("{STAGED}, propagateDeps: true");
    remote(&fleet.control_plane, "cordon m2").await.unwrap();
    hub.run("create configmap old --from-literal=value=1").await;
    hub.apply(&using("old")).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m2", "", &staged)
        .await;
    hub.wait_for_text(ROLLOUT, r#""name":"old""#).await;
    hub.run("create configmap new --from-literal=value=2").await;
    hub.apply(&using("new")).await;
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
    hub.run("delete configmap old").await;

    remote(&fleet.control_plane, "uncordon m2").await.unwrap();
    member
        .wait_for_value("v1/configmaps/old", "/data/value", "1")
        .await;
    hub.apply(&approval(2, "production")).await;
    member.wait_for_object("v1/configmaps/new").await;
    member.wait_for_deletion("v1/configmaps/old").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_is_leaving_keeps_the_deleted_dependency_of_its_superseded_revision() {
    const SECOND: &str = "v1/configmaps/second";
    let fleet = start(&[], &strategy("", "requireApproval: true", "")).await;
    let (hub, canary) = (&fleet.hub, &fleet.m[0]);
    let staged = format!("{STAGED}, propagateDeps: true");
    for name in ["first", "second", "third"] {
        hub.run(&format!("create configmap {name}")).await;
    }
    hub.apply(&using("first")).await;
    (fleet.apply_policy("apps/v1/Deployment", "m1, m2", "", &staged)).await;
    wait_for_rollout(&fleet).await;
    hub.apply(&using("second")).await;
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;

    let kept = format!("{staged}, failover: {{cluster: {{purgeMode: Never}}}}");
    (fleet.apply_policy("apps/v1/Deployment", "m1, m2", "", &kept)).await;
    let drain =
        serde_json::json!({"spec": {"taints": [{"key": TAINT_DRAIN, "effect": "NoExecute"}]}});
    hub.patch("/cluster.karmada.io/v1alpha1/clusters/m1", drain)
        .await;
    (hub.wait_for_text(&binding("web-deployment"), "suppressDeletion: false")).await;
    hub.apply(&using("third")).await;
    hub.wait_for_value(ROLLOUT, "/status/revision", 3).await;
    hub.run("delete configmap second").await;
    canary
        .assert_stays(SECOND, "/metadata/name", "second")
        .await;

    hub.run("delete deployment web").await;
    canary.wait_for_deletion(SECOND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dependency_of_a_revision_that_was_rolled_back_gets_no_unapproved_edit() {
    const SECOND: &str = "v1/configmaps/second";
    let gated = strategy("requireApproval: true", "", "progressDeadline: 5s");
    let fleet = start(&[], &gated).await;
    let (hub, canary) = (&fleet.hub, &fleet.m[0]);
    let staged = format!("{STAGED}, propagateDeps: true");
    for name in ["first", "second"] {
        (hub.run(&format!("create configmap {name} --from-literal=value=1"))).await;
    }
    hub.apply(&using("first")).await;
    (fleet.apply_policy("apps/v1/Deployment", "m1", "", &staged)).await;
    wait_for_rollout(&fleet).await;
    (hub.apply(&using("second").replace("image: app", "image: missing"))).await;
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
    hub.apply(&approval(2, "canary")).await;
    (hub.wait_for_value(ROLLOUT, "/status/phase", "RolledBack")).await;
    canary.wait_for_value(WEB, IMAGE, "app").await;

    (hub.patch(SECOND, serde_json::json!({"data": {"value": "2"}}))).await;
    let why = "a staged rollout keeps an earlier revision there";
    hub.wait_for_text(&binding("second-configmap"), why).await;
    canary.assert_stays(SECOND, "/data/value", "1").await;
    hub.apply(&approval(3, "canary")).await;
    canary.wait_for_value(SECOND, "/data/value", "2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_needs_no_address_that_the_stable_one_lacked() {
    const SERVICE: &str = "v1/services/web";
    let rollout = "rollout.evenkeel.io/v1alpha1/stagedrollouts/web-service";
    let fleet = start(&[], &strategy("", "", "progressDeadline: 12s")).await;
    let hub = &fleet.hub;
    hub.run("create service clusterip web --tcp=80").await;
    fleet.apply_policy("v1/Service", "m1, m2", "", STAGED).await;
    hub.wait_for_value(rollout, "/status/phase", "Succeeded")
        .await;
    hub.patch(
        SERVICE,
        serde_json::json!({"spec": {"type": "LoadBalancer"}}),
    )
    .await;
    hub.wait_for_value(rollout, "/status/phase", "RolledBack")
        .await;

    hub.run("create service loadbalancer edge --tcp=80").await;
    let edge = binding("edge-service");
    hub.wait_for_text(&edge, "It is not healthy in m1, m2")
        .await;
    hub.run("label service edge renewed=yes").await;
    fleet.m[1]
        .wait_for_value("v1/services/edge", "/metadata/labels/renewed", "yes")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_that_replaces_no_pod_is_warned_of() {
    let fleet = start(&[], &strategy("", "", "")).await;
    let spec = "replicas: 1, updateStrategy: {type: OnDelete}";
    fleet
        .hub
        .apply(&workload("StatefulSet", "db", spec, APP))
        .await;
    fleet
        .apply_policy("apps/v1/StatefulSet", "m1, m2", "", STAGED)
        .await;
    fleet.m[0].wait_for_object("v1/pods/db-0").await;
    fleet.hub.run("set image statefulset/db app=missing").await;
    fleet
        .hub
        .wait_for_event("StatefulSet", "RolloutUnstaged", "OnDelete")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_follows_the_rollback_of_another_that_shares_its_dependency() {
    const MAP: &str = "v1/configmaps/shared";
    let [patient, impatient] =
        ["progressDeadline: 10m", "progressDeadline: 5s"].map(|limit| strategy("", "", limit));
    let fleet = start(&[], &patient).await;
    let (hub, state) = (&fleet.hub, binding("web-deployment"));
    let pod = "containers: [{name: app, image: app, envFrom: [{configMapRef: {name: shared}}]}]";
    hub.run("create configmap shared --from-literal=value=1")
        .await;
    for name in ["other", "web"] {
        hub.apply(&workload("Deployment", name, "replicas: 1", pod))
            .await;
    }
    let spec = format!("{STAGED}, propagateDeps: true");
    fleet
        .apply_policy("apps/v1/Deployment", "m1", "", &spec)
        .await;
    wait_for_rollout(&fleet).await;
    hub.run("rollout status deployment/other --timeout=60s")
        .await;

    hub.run("set image deployment/other app=missing").await;
    hub.patch(MAP, serde_json::json!({"data": {"value": "2"}}))
        .await;
    hub.run("set image deployment/web app=app:2").await;
    let member = &fleet.m[0];
    member.wait_for_value(WEB, IMAGE, "app:2").await;
    hub.wait_for_text(ROLLOUT, "waits for the rollout of Deployment other")
        .await;
    hub.apply(&impatient).await;
    member.wait_for_value(MAP, "/data/value", "1").await;
    member.wait_for_value(WEB, IMAGE, "app").await;
    hub.wait_for_text(&state, "which shares ConfigMap shared, is rolled back")
        .await;
    assert_eq!(hub.field(ROLLOUT, "/status/stableRevision").await, 1);
    hub.apply(&patient).await;
    hub.run("set image deployment/other app=fixed").await;
    hub.wait_for_condition(&state, "Ready", "True").await;
    assert_eq!(member.field(WEB, IMAGE).await, "app:2");
    assert_eq!(fleet.m[0].field(MAP, "/data/value").await, "2");
}
