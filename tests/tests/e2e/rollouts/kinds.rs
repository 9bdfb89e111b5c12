//! Rollouts of objects that are paused or immutable, or keep their pods.

use super::{
    IMAGE, ROLLOUT,
    stages::{STAGED, start, wait_for_rollout},
    strategy,
};
use crate::e2e::delivery::fixture::{APP, WEB, approval, deployment, policy, using, workload};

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
    fleet.m[1].wait_for_value(WEB, "/spec/paused", true).await;
    assert_eq!(hub.field(ROLLOUT, "/status/revision").await, 1);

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
async fn a_new_cluster_starts_the_stable_pods_of_a_paused_deployment() {
    let fleet = start(&[], &strategy("", "", "")).await;
    let hub = &fleet.hub;
    hub.apply(&deployment("replicas: 1", APP)).await;
    (fleet.apply_policy("apps/v1/Deployment", "m1", "", STAGED)).await;
    wait_for_rollout(&fleet).await;
    hub.run("rollout pause deployment/web").await;

    hub.apply(&strategy("requireApproval: true", "", "")).await;
    hub.run("set image deployment/web app=next").await;
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;

    (fleet.apply_policy("apps/v1/Deployment", "m1, m2", "", STAGED)).await;
    (fleet.m[1].wait_for_value(WEB, "/status/availableReplicas", 1)).await;
    assert_eq!(fleet.m[1].field(WEB, IMAGE).await, "app");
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
async fn the_rollback_of_a_lowered_partition_replaces_the_failing_pod() {
    const POD: &str = "v1/pods/db-1";
    let fleet = start(&[], &strategy("", "", "progressDeadline: 8s")).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    let rollout = "rollout.evenkeel.io/v1alpha1/stagedrollouts/db-statefulset";
    let db = |partition: u8, image: &str| {
        let spec =
            format!("replicas: 2, updateStrategy: {{rollingUpdate: {{partition: {partition}}}}}");
        workload(
            "StatefulSet",
            "db",
            &spec,
            &APP.replace("image: app", image),
        )
    };
    hub.apply(&db(2, "image: app")).await;
    (fleet.apply_policy("apps/v1/StatefulSet", "m1", "", STAGED)).await;
    (hub.wait_for_value("apps/v1/statefulsets/db", "/status/readyReplicas", 2)).await;
    hub.apply(&db(2, "image: missing")).await;
    (hub.wait_for_value(rollout, "/status/stableRevision", 2)).await;

    hub.apply(&db(1, "image: missing")).await;
    (member.wait_for_value(POD, "/spec/containers/0/image", "missing")).await;
    (member.wait_for_value(POD, "/spec/containers/0/image", "app")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_that_writes_former_defaults_returns_to_the_stable_revision_at_once() {
    let fleet = start(&[], &strategy("", "requireApproval: true", "")).await;
    let hub = &fleet.hub;
    let web = |port: u16| {
        let pod =
            format!("containers: [{{name: app, image: app, ports: [{{containerPort: {port}}}]}}]");
        deployment("replicas: 1", &pod)
    };
    hub.apply(&web(8080)).await;
    (fleet.apply_policy("apps/v1/Deployment", "m1, m2", "", STAGED)).await;
    wait_for_rollout(&fleet).await;
    hub.apply(&web(9090)).await;
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
    hub.run("rollout undo deployment/web").await;
    let text = "equals the stable revision";
    hub.wait_for_event("Deployment", "RolloutStarted", text)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_that_takes_all_pods_from_a_daemon_set_is_rolled_back() {
    const SET: &str = "apps/v1/daemonsets/web";
    let rollout = "rollout.evenkeel.io/v1alpha1/stagedrollouts/web-daemonset";
    let fleet = start(&[], &strategy("", "", "progressDeadline: 8s")).await;
    let hub = &fleet.hub;
    hub.apply(&workload("DaemonSet", "web", "", APP)).await;
    (fleet.apply_policy("apps/v1/DaemonSet", "m1, m2", "", STAGED)).await;
    hub.run("rollout status daemonset/web --timeout=60s").await;
    let typo = format!("{APP}, nodeSelector: {{gpu: none}}");
    hub.apply(&workload("DaemonSet", "web", "", &typo)).await;
    hub.wait_for_value(rollout, "/status/phase", "RolledBack")
        .await;
    assert_eq!(fleet.m[1].field(SET, "/metadata/generation").await, 1);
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
async fn a_revision_is_not_blamed_for_a_budget_that_lacked_pods_before() {
    const BUDGET: &str = "policy/v1/poddisruptionbudgets/web";
    let fleet = start(&[], &strategy("soak: 2s", "", "progressDeadline: 12s")).await;
    let hub = &fleet.hub;
    hub.run("create poddisruptionbudget web --selector=app=web --min-available=4")
        .await;
    (fleet.apply_policy("policy/v1/PodDisruptionBudget", "m1, m2", "", STAGED)).await;
    let own = "work.karmada.io/v1alpha2/resourcebindings/web-poddisruptionbudget";
    hub.wait_for_text(own, "In m1 and m2, it has fewer healthy pods")
        .await;
    hub.run("label poddisruptionbudget web release=2").await;
    (fleet.m[1].wait_for_value(BUDGET, "/metadata/labels/release", "2")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_waits_in_a_cluster_whose_pods_did_not_run_before() {
    let fleet = start(&[], &strategy("", "", "progressDeadline: 12s")).await;
    let (hub, canary) = (&fleet.hub, &fleet.m[0]);
    hub.apply(&deployment("replicas: 1", APP)).await;
    (fleet.apply_policy("apps/v1/Deployment", "m1, m2", "", STAGED)).await;
    wait_for_rollout(&fleet).await;
    canary.run("create quota none --hard=pods=0").await;
    canary
        .wait_for_value("v1/resourcequotas/none", "/status/hard/pods", "0")
        .await;
    canary.run("delete pods --all --wait=false").await;
    hub.wait_for_event("Deployment", "PodsNotRunning", "exceeded quota")
        .await;
    hub.run("set image deployment/web app=next").await;
    hub.wait_for_text(
        ROLLOUT,
        "Waiting for m1 (its pods did not run before this revision either",
    )
    .await;
    assert_eq!(fleet.m[1].field(WEB, IMAGE).await, "app");
}
