//! The dependencies of a staged workload.

use evenkeel_shared::well_known::TAINT_DRAIN;
use serde_json::json;

use super::{
    IMAGE, ROLLOUT, approval,
    stages::{STAGED, start, wait_for_rollout},
    strategy,
};
use crate::e2e::{
    delivery::fixture::{WEB, binding, deployment, policy, workload},
    operations::remote,
};

/// Returns a Deployment whose pod reads a ConfigMap.
pub(super) fn using(name: &str) -> String {
    let source = format!("envFrom: [{{configMapRef: {{name: {name}}}}}]");
    let pod = format!("containers: [{{name: app, image: app, {source}}}]");
    deployment("replicas: 1", &pod)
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
    let drain = json!({"spec": {"taints": [{"key": TAINT_DRAIN, "effect": "NoExecute"}]}});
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

    (hub.patch(SECOND, json!({"data": {"value": "2"}}))).await;
    let why = "a staged rollout keeps an earlier revision there";
    hub.wait_for_text(&binding("second-configmap"), why).await;
    canary.assert_stays(SECOND, "/data/value", "1").await;
    hub.apply(&approval(3, "canary")).await;
    canary.wait_for_value(SECOND, "/data/value", "2").await;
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
    hub.patch(MAP, json!({"data": {"value": "2"}})).await;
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

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_passes_along_a_chain_of_shared_dependencies() {
    let [patient, impatient] =
        ["progressDeadline: 10m", "progressDeadline: 5s"].map(|limit| strategy("", "", limit));
    let fleet = start(&[], &patient).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    for name in ["a", "b"] {
        hub.run(&format!("create configmap {name}")).await;
    }
    let chain = [("web", "a"), ("middle", "a b"), ("last", "b")];
    for (name, maps) in chain {
        let sources = (maps.split(' ')).map(|map| format!("{{configMapRef: {{name: {map}}}}}"));
        let sources = sources.collect::<Vec<_>>().join(", ");
        let pod = format!("containers: [{{name: app, image: app, envFrom: [{sources}]}}]");
        (hub.apply(&workload("Deployment", name, "replicas: 1", &pod))).await;
    }
    let spec = format!("{STAGED}, propagateDeps: true");
    (fleet.apply_policy("apps/v1/Deployment", "m1", "", &spec)).await;
    for (name, _) in chain {
        (hub.run(&format!("rollout status deployment/{name} --timeout=60s"))).await;
    }

    hub.run("set image deployment/last app=missing").await;
    for address in ["v1/configmaps/b", "v1/configmaps/a"] {
        hub.patch(address, json!({"data": {"value": "2"}})).await;
        member.wait_for_value(address, "/data/value", "2").await;
    }
    hub.run("set image deployment/web app=app:2").await;
    member.wait_for_value(WEB, IMAGE, "app:2").await;
    let awaited = "Deployment last, which shares ConfigMap b with Deployment middle";
    hub.wait_for_text(ROLLOUT, awaited).await;
    hub.apply(&impatient).await;
    member.wait_for_value(WEB, IMAGE, "app").await;
    hub.apply(&patient).await;
    hub.run("set image deployment/last app=fixed").await;
    (hub.wait_for_value(ROLLOUT, "/status/phase", "Succeeded")).await;
    assert_eq!(member.field(WEB, IMAGE).await, "app:2");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_immutable_dependency_is_replaced_stage_by_stage() {
    const MAP: &str = "v1/configmaps/a";
    let fleet = start(&[], &strategy("", "requireApproval: true", "")).await;
    let hub = &fleet.hub;
    let map = |value: &str| {
        format!(
            "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: a}}, immutable: true, data: {{v: {value}}}}}"
        )
    };
    hub.apply(&map("old")).await;
    hub.apply(&using("a")).await;
    let spec = format!("{STAGED}, propagateDeps: true");
    (fleet.apply_policy("apps/v1/Deployment", "m1, m2", "", &spec)).await;
    wait_for_rollout(&fleet).await;

    hub.run("delete configmap a").await;
    hub.apply(&map("new")).await;
    fleet.m[0].wait_for_value(MAP, "/data/v", "new").await;
    fleet.m[1].wait_for_value(MAP, "/data/v", "old").await;
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;

    // A cluster whose dispatching is suspended would not get the object back.
    let uid = fleet.m[0].field(MAP, "/metadata/uid").await;
    let suspended = "suspension: {dispatchingOnClusters: {clusterNames: [m1]}}";
    let own = |spec| policy("PropagationPolicy", "q", "v1/ConfigMap", "m1, m2", "", spec);
    hub.apply(&own(suspended)).await;
    let works = "/work.karmada.io/v1alpha1/namespaces/karmada-es-m1/works";
    hub.wait_for_text(works, "in a suspended state").await;
    let revision = hub.field(ROLLOUT, "/status/revision").await;
    let rejection = approval(revision.as_i64().unwrap(), "production, reject: true");
    hub.apply(&rejection).await;
    (hub.wait_for_value(ROLLOUT, "/status/phase", "RolledBack")).await;
    fleet.m[0].assert_stays(MAP, "/metadata/uid", uid).await;
    hub.apply(&own("")).await;
    fleet.m[0].wait_for_value(MAP, "/data/v", "old").await;

    hub.run("set image deployment/web app=next").await;
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
    let revision = hub.field(ROLLOUT, "/status/revision").await;
    (hub.apply(&approval(revision.as_i64().unwrap(), "production"))).await;
    fleet.m[1].wait_for_value(MAP, "/data/v", "new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_waits_for_no_dependency_that_an_override_names_elsewhere() {
    let fleet = start(&[], &strategy("", "", "")).await;
    let hub = &fleet.hub;
    hub.run("create secret generic mirror").await;
    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: mirror}, spec: {
        resourceSelectors: [{apiVersion: apps/v1, kind: Deployment}], overrideRules: [{targetCluster: {clusterNames: [m2]},
        overriders: {plaintext: [{operator: add, path: /spec/template/spec/imagePullSecrets, value: [{name: mirror}]}]}}]}}").await;
    hub.run("create configmap a").await;
    hub.apply(&using("a")).await;
    let spec = format!("{STAGED}, propagateDeps: true");
    (fleet.apply_policy("apps/v1/Deployment", "m1, m2", "", &spec)).await;
    wait_for_rollout(&fleet).await;
    hub.run("set image deployment/web app=next").await;
    fleet.m[1].wait_for_value(WEB, IMAGE, "next").await;
    assert!(fleet.m[0].get("v1/secrets/mirror").await.is_null());
}
