//! What the dry run of a drain says, and when a cluster is `Drained`.

use evenkeel_tests::harness::eventually;
use serde_json::{Value, json};

use super::fixture::{
    APP, DIRECTLY, DIVIDED, Fleet, MAINTENANCE, ONE_CLUSTER, SETTLE_TIMEOUT, TOLERATING, WEB,
    binding, deployment, policy, workload,
};
use crate::e2e::operations::{assert_has, remote};

const DEPLOYMENT: &str = "apps/v1/Deployment";
const M1: &str = "/cluster.karmada.io/v1alpha1/clusters/m1";
const M2: &str = "/cluster.karmada.io/v1alpha1/clusters/m2";

async fn assert_prints(fleet: &Fleet, arguments: &str, expected: &[&str]) {
    assert_has(
        &remote(&fleet.control_plane, arguments).await.unwrap(),
        expected,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_says_that_a_database_leaves_although_an_add_on_stays() {
    const WIDGET: &str = "$NS.test/v1/widgets/one";
    let mut fleet = Fleet::start(2).await;
    fleet.install_widgets().await;
    let hub = &fleet.hub;
    hub.apply(&deployment("", APP)).await;
    fleet.apply_policy(DEPLOYMENT, "m1", TOLERATING, "").await;
    (hub.apply("{apiVersion: $NS.test/v1, kind: Widget, metadata: {name: one}}")).await;
    for clusters in ["m1", "m1, m2"] {
        let kind = "$NS.test/v1/Widget";
        (hub.apply(&policy(
            "PropagationPolicy",
            "db",
            kind,
            clusters,
            ONE_CLUSTER,
            DIRECTLY,
        )))
        .await;
        fleet.m[0].wait_for_object(WIDGET).await;
    }
    fleet.m[0].wait_for_object(WEB).await;
    assert_prints(&fleet, "drain m1 --dry-run", &["/one: would move to m2"]).await;
    assert_prints(&fleet, "drain m1 --timeout=60s", &["/one: evicted"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_names_a_replacement_that_does_not_fit() {
    let fleet = Fleet::start(2).await;
    fleet.hub.apply(&deployment("replicas: 2", APP)).await;
    fleet.apply_policy(DEPLOYMENT, "m1, m2", DIVIDED, "").await;
    (fleet
        .hub
        .wait_for_value(WEB, "/status/availableReplicas", 2))
    .await;
    fleet.m[1].run("create quota full --hard=pods=1").await;
    eventually("the dry run knows the quota", SETTLE_TIMEOUT, async || {
        let printed = remote(&fleet.control_plane, "drain m1 --dry-run")
            .await
            .unwrap();
        let expected =
            "/web: would block the drain: The policy assigns more replicas than fit to m2";
        printed.contains(expected).then_some(()).ok_or(printed)
    })
    .await;
    assert_prints(
        &fleet,
        "drain m1 --dry-run --force",
        &["/web: would move to m2, and lose 1"],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_names_a_fence() {
    let mut fleet = Fleet::start(2).await;
    fleet.hub.apply(&deployment("replicas: 2", APP)).await;
    (fleet.apply_policy(DEPLOYMENT, "m1, m2", DIVIDED, DIRECTLY)).await;
    (fleet
        .hub
        .wait_for_value(WEB, "/status/availableReplicas", 2))
    .await;
    fleet.agents[0].kill();
    fleet.hub.wait_for_condition(M1, "Ready", "Unknown").await;
    for arguments in ["drain m1 --dry-run", "drain m1 --dry-run --force"] {
        let expected = [
            "/web: would block the drain: With purgeMode Directly, the replacement waits for the cluster to return",
            "The cluster is not Ready",
        ];
        assert_prints(&fleet, arguments, &expected).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_not_drained_while_a_workload_is_due_there() {
    const POD: &str = "v1/pods/db-0";
    let fleet = Fleet::start(2).await;
    let (hub, kind) = (&fleet.hub, "apps/v1/StatefulSet");
    (hub.apply(&workload("StatefulSet", "db", "replicas: 1", APP))).await;
    fleet.apply_policy(kind, "m1", "", DIRECTLY).await;
    fleet.m[0].wait_for_object(POD).await;
    let finalizers = |names: Value| json!({"metadata": {"finalizers": names}});
    (fleet.m[0].patch(POD, finalizers(json!(["example.com/slow"])))).await;
    fleet.apply_policy(kind, "m2", "", DIRECTLY).await;
    fleet.m[0].wait_for_text(POD, "deletionTimestamp").await;

    let drained = remote(&fleet.control_plane, "drain m2 --timeout=3s").await;
    let state = hub.field(M2, MAINTENANCE).await;
    fleet.m[0].patch(POD, finalizers(Value::Null)).await;
    assert!(
        drained.is_err() && state != "Drained",
        "{drained:?}, {state}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dependency_of_a_finished_job_does_not_keep_a_drain_from_ending() {
    let fleet = Fleet::start(2).await;
    let (hub, kinds) = (&fleet.hub, "batch/v1/Job v1/ConfigMap");
    hub.run("create configmap schema").await;
    hub.apply("{apiVersion: batch/v1, kind: Job, metadata: {name: migrate}, spec: {template: {spec: {restartPolicy: Never,
        containers: [{name: app, image: app, envFrom: [{configMapRef: {name: schema}}]}]}}}}").await;
    for clusters in ["m1", "m1, m2"] {
        (fleet.apply_policy(kinds, clusters, ONE_CLUSTER, "propagateDeps: true")).await;
        (hub.wait_for_condition("batch/v1/jobs/migrate", "Complete", "True")).await;
    }
    let expected = ["/schema: stays, because", "cluster/m1 drained"];
    assert_prints(&fleet, "drain m1 --timeout=30s", &expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uncordoning_restores_a_workload_that_is_never_purged() {
    let fleet = Fleet::start(2).await;
    let (hub, state) = (&fleet.hub, binding("web-deployment"));
    let never = "failover: {cluster: {purgeMode: Never}}";
    hub.apply(&deployment("replicas: 2", APP)).await;
    (fleet.apply_policy(DEPLOYMENT, "m1, m2", DIVIDED, never)).await;
    hub.wait_for_value(WEB, "/status/availableReplicas", 2)
        .await;
    let drained = remote(&fleet.control_plane, "drain m1 --timeout=1s").await;
    assert!(drained.is_err());
    fleet.m[1].wait_for_value(WEB, "/spec/replicas", 2).await;

    assert_prints(&fleet, "uncordon m1", &["uncordoned"]).await;
    (hub.wait_for_value(&state, "/spec/gracefulEvictionTasks", Value::Null)).await;
    fleet.m[1].wait_for_value(WEB, "/spec/replicas", 1).await;
    assert_eq!(fleet.m[0].field(WEB, "/spec/replicas").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_says_that_claims_stay_behind() {
    let fleet = Fleet::start(2).await;
    let pod =
        format!("{APP}, volumes: [{{name: data, persistentVolumeClaim: {{claimName: data}}}}]");
    fleet.hub.apply(&deployment("", &pod)).await;
    fleet.apply_policy(DEPLOYMENT, "m1", ONE_CLUSTER, "").await;
    fleet.m[0].wait_for_object(WEB).await;
    fleet
        .apply_policy(DEPLOYMENT, "m1, m2", ONE_CLUSTER, "")
        .await;
    assert_prints(
        &fleet,
        "drain m1 --dry-run",
        &["would move to m2. Its volume claims stay behind"],
    )
    .await;
}
