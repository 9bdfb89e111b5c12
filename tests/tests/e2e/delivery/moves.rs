//! Moves between real members: what the member's own controllers do to pods and replicas.

use serde_json::{Value, json};

use super::fixture::{
    APP, DIVIDED, Fleet, IMAGE, ONE_CLUSTER, WEB, binding, broken_in, deployment, replacing,
    workload,
};
use crate::e2e::operations::{assert_has, remote};

const STATEFUL_SET: &str = "apps/v1/StatefulSet";
const DB: &str = "apps/v1/statefulsets/db";
const SERVICE: &str = "v1/services/web";
const SECRET: &str = "v1/secrets/registry";

#[tokio::test(flavor = "multi_thread")]
async fn directly_waits_until_the_old_pods_have_ended() {
    let fleet = Fleet::start(2).await;
    let directly =
        "propagateDeps: true, failover: {cluster: {purgeMode: Directly, fencing: Required}}";
    let pod = format!("{APP}, imagePullSecrets: [{{name: registry}}]");
    fleet.hub.run("create secret generic registry").await;
    fleet
        .hub
        .apply(&workload("StatefulSet", "db", "replicas: 1,", &pod))
        .await;
    fleet.apply_policy(STATEFUL_SET, "m1", "", directly).await;
    fleet.m[0].wait_for_object("v1/pods/db-0").await;
    fleet.m[0]
        .patch(
            "v1/pods/db-0",
            json!({"metadata": {"finalizers": ["example.com/slow"]}}),
        )
        .await;

    fleet.apply_policy(STATEFUL_SET, "m2", "", directly).await;
    fleet.m[0]
        .wait_for_text("v1/pods/db-0", "deletionTimestamp")
        .await;
    fleet.m[1]
        .assert_stays(DB, "/metadata/name", Value::Null)
        .await;
    assert_eq!(
        fleet
            .hub
            .wait_for_condition(&binding("db-statefulset"), "Moving", "True")
            .await,
        "The StatefulSet in m1 waits for its pods to end."
    );
    fleet.m[0]
        .assert_stays(SECRET, "/metadata/name", "registry")
        .await;
    fleet.m[0]
        .patch("v1/pods/db-0", json!({"metadata": {"finalizers": null}}))
        .await;
    fleet.m[1].wait_for_object("v1/pods/db-0").await;
    fleet.m[0].wait_for_deletion(SECRET).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directly_deletes_nothing_for_a_replacement_that_cannot_be_sent() {
    let fleet = Fleet::start(2).await;
    let run = async |arguments| remote(&fleet.control_plane, arguments).await;
    let (kind, directly) = (
        "apps/v1/Deployment",
        "failover: {cluster: {purgeMode: Directly}}",
    );
    fleet.hub.apply(&deployment("replicas: 1,", APP)).await;
    fleet.apply_policy(kind, "m1", ONE_CLUSTER, directly).await;
    let uid = fleet.m[0].wait_for_object(WEB).await["metadata"]["uid"].clone();
    let suspended =
        format!("{directly}, suspension: {{dispatchingOnClusters: {{clusterNames: [m2]}}}}");
    fleet
        .apply_policy(kind, "m1, m2", ONE_CLUSTER, &suspended)
        .await;
    fleet
        .hub
        .wait_for_text(&binding("web-deployment"), "dispatchingOnClusters")
        .await;
    assert_has(
        &run("drain m1 --dry-run").await.unwrap(),
        &["/web: would block the drain: The replacement in m2 waits for the suspension"],
    );
    run("drain m1 --timeout=1s").await.unwrap_err();
    fleet.m[0]
        .assert_stays(WEB, "/metadata/uid", uid.clone())
        .await;

    fleet
        .hub
        .apply(&replacing("m2", "/spec/absent/field", "1"))
        .await;
    fleet
        .apply_policy(kind, "m1, m2", ONE_CLUSTER, directly)
        .await;
    fleet
        .hub
        .wait_for_text(
            &binding("web-deployment"),
            "The replacement in m2 cannot be rendered",
        )
        .await;
    fleet.m[0].assert_stays(WEB, "/metadata/uid", uid).await;

    fleet.hub.run("delete overridepolicy broken").await;
    fleet.m[1].wait_for_object(WEB).await;
    assert_eq!(fleet.m[0].get(WEB).await, Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_aborted_drain_restores_a_division_by_capacity() {
    let fleet = Fleet::start(2).await;
    let run = async |arguments| remote(&fleet.control_plane, arguments).await;
    let by_capacity =
        "replicaScheduling: {replicaSchedulingType: Divided, replicaDivisionPreference: Weighted,
        weightPreference: {dynamicWeight: AvailableReplicas}}";
    let web = binding("web-deployment");
    fleet.hub.apply(&broken_in("m2")).await;
    fleet.hub.apply(&deployment("replicas: 6,", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", by_capacity, "")
        .await;
    fleet.m[1].wait_for_object(WEB).await;
    let before = fleet.hub.field(&web, "/spec/clusters").await;
    run("drain m1 --timeout=1s").await.unwrap_err();
    fleet.m[1].wait_for_value(WEB, "/spec/replicas", 6).await;
    run("uncordon m1").await.unwrap();
    fleet
        .hub
        .wait_for_value(&web, "/spec/gracefulEvictionTasks", Value::Null)
        .await;
    assert_eq!(fleet.hub.field(&web, "/spec/clusters").await, before);

    fleet
        .hub
        .apply(&replacing("m2", "/spec/replicas", "4"))
        .await;
    fleet.hub.wait_for_condition(&web, "Ready", "True").await;
    assert_has(
        &run("drain m1 --dry-run").await.unwrap(),
        &["/web: would move to m2, and lose 2 replica(s): An override"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_starts_at_the_size_that_was_serving() {
    let fleet = Fleet::start(2).await;
    let (kinds, autoscaler) = (
        "apps/v1/Deployment autoscaling/v2/HorizontalPodAutoscaler",
        "autoscaling/v2/horizontalpodautoscalers/web",
    );
    fleet.hub.apply(&deployment("replicas: 1,", APP)).await;
    fleet
        .hub
        .run("autoscale deployment web --min=1 --max=5")
        .await;
    fleet.apply_policy(kinds, "m1", "", "").await;
    fleet.m[0].wait_for_object(autoscaler).await;
    fleet.m[0].wait_for_object(WEB).await;
    // The members have no metrics, so the autoscaler's write is made in its name.
    fleet.m[0].run(r#"patch deployment web --subresource=scale --type=merge --field-manager=kube-controller-manager -p {"spec":{"replicas":3}}"#).await;
    fleet
        .hub
        .wait_for_text(&binding("web-deployment"), r#""availableReplicas":3"#)
        .await;

    fleet.apply_policy(kinds, "m2", "", "").await;
    fleet.m[0].wait_for_deletion(WEB).await;
    fleet.m[1]
        .assert_stays(WEB, "/status/availableReplicas", 3)
        .await;

    // The same holds for a copy that refuses its manifest, although its autoscaler has never written the count.
    let invalid = replacing("m2", "/spec/selector/matchLabels/app", "other");
    fleet.hub.apply(&invalid).await;
    (fleet
        .hub
        .wait_for_text(&binding("web-deployment"), "Failed to apply"))
    .await;
    fleet.apply_policy(kinds, "m1", "", "").await;
    fleet.m[1].wait_for_deletion(WEB).await;
    fleet.m[0]
        .assert_stays(WEB, "/status/availableReplicas", 3)
        .await;
    fleet.hub.run("delete hpa web").await;
    fleet.m[0].wait_for_value(WEB, "/spec/replicas", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_raises_a_copy_that_has_its_own_autoscaler() {
    let fleet = Fleet::start(2).await;
    fleet.hub.apply(&deployment("replicas: 2,", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", DIVIDED, "")
        .await;
    fleet.m[1].wait_for_object(WEB).await;
    fleet.m[1]
        .run("autoscale deployment web --min=1 --max=5")
        .await;
    fleet.m[1].run(r#"patch deployment web --subresource=scale --type=merge --field-manager=kube-controller-manager -p {"spec":{"replicas":3}}"#).await;
    fleet
        .hub
        .wait_for_text(&binding("web-deployment"), r#""availableReplicas":3"#)
        .await;

    fleet
        .apply_policy("apps/v1/Deployment", "m2", DIVIDED, "")
        .await;
    fleet.m[0].wait_for_deletion(WEB).await;
    fleet.m[1]
        .assert_stays(WEB, "/status/availableReplicas", 4)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_drain_is_aborted_or_forced() {
    let fleet = Fleet::start(2).await;
    let run = async |arguments| remote(&fleet.control_plane, arguments).await;
    let kinds = "apps/v1/Deployment v1/Service";
    fleet.hub.apply(&broken_in("m2")).await;
    fleet.hub.apply(&deployment("replicas: 2,", APP)).await;
    fleet.hub.run("create service clusterip web --tcp=80").await;
    fleet.apply_policy(kinds, "m1", ONE_CLUSTER, "").await;
    fleet
        .hub
        .wait_for_value(WEB, "/status/availableReplicas", 2)
        .await;
    let uid = fleet.m[0].wait_for_object(SERVICE).await["metadata"]["uid"].clone();
    assert_has(
        &run("drain m1 --dry-run").await.unwrap(),
        &[
            "/web: would block the drain",
            "Its policy allows only m1, which is being drained",
            "is unchanged",
        ],
    );
    fleet.apply_policy(kinds, "m1, m2", ONE_CLUSTER, "").await;
    assert_has(
        &run("drain m1 --dry-run").await.unwrap(),
        &["/web: would move to m2"],
    );
    assert_eq!(
        fleet
            .hub
            .field("/cluster.karmada.io/v1alpha1/clusters/m1", "/spec/taints/0")
            .await,
        Value::Null
    );

    run("drain m1 --timeout=1s").await.unwrap_err();
    fleet.m[1].wait_for_object(SERVICE).await;
    fleet
        .hub
        .wait_for_text(
            &binding("web-deployment"),
            "waits for the replacement in m2 to be available",
        )
        .await;
    fleet.hub.run("set image deployment/web app=fixed").await;
    fleet.m[0]
        .wait_for_value(WEB, "/spec/template/spec/containers/0/image", "fixed")
        .await;
    run("uncordon m1").await.unwrap();
    fleet.m[1].wait_for_deletion(WEB).await;
    fleet.m[1].wait_for_deletion(SERVICE).await;
    assert_eq!(fleet.m[0].field(SERVICE, "/metadata/uid").await, uid);

    assert_has(
        &run("drain m1 --force --timeout=60s").await.unwrap(),
        &["cluster/m1 drained"],
    );
    assert_eq!(fleet.m[0].get(SERVICE).await, Value::Null);
    fleet
        .hub
        .wait_for_event("Cluster", "Drained", "have left")
        .await;
    assert_has(
        &fleet.hub.try_with("get cluster m1", "").await.stdout,
        &["Drained"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_does_not_wait_for_a_claim_or_a_budget_that_no_pod_uses_yet() {
    const CLAIM: &str = "v1/persistentvolumeclaims/data";
    const BUDGET: &str = "policy/v1/poddisruptionbudgets/web";
    let fleet = Fleet::start(2).await;
    let run = async |arguments| remote(&fleet.control_plane, arguments).await;
    let kinds = "v1/PersistentVolumeClaim policy/v1/PodDisruptionBudget";
    let claim = "accessModes: [ReadWriteOnce], storageClassName: $NS";
    fleet.members[0].delete_on_drop(&fleet.hub.path("/v1/persistentvolumes/$NS"));
    fleet.m[0]
        .apply(&format!(
            "{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: $NS}}, spec: {{{claim},
              capacity: {{storage: 1Gi}}, nfs: {{server: nfs.invalid, path: /x}}}}}}"
        ))
        .await;
    fleet
        .hub
        .apply(&format!(
            "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: data}}, spec: {{{claim}, resources: {{requests: {{storage: 1Gi}}}}}}}}"
        ))
        .await;
    fleet
        .hub
        .run("create poddisruptionbudget web --selector=app=web --min-available=1")
        .await;
    fleet.apply_policy(kinds, "m1", ONE_CLUSTER, "").await;
    fleet.m[0]
        .wait_for_value(CLAIM, "/status/phase", "Bound")
        .await;
    fleet.m[0].wait_for_object(BUDGET).await;
    fleet.apply_policy(kinds, "m1, m2", ONE_CLUSTER, "").await;

    assert_has(
        &run("drain m1 --timeout=60s").await.unwrap(),
        &["cluster/m1 drained"],
    );
    fleet.m[0].wait_for_release(CLAIM).await;
    fleet.m[0].wait_for_deletion(BUDGET).await;
    assert_eq!(fleet.m[1].field(CLAIM, "/status/phase").await, "Pending");
    assert_eq!(fleet.m[1].field(BUDGET, "/status/desiredHealthy").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_cluster_gains_no_replicas_and_its_share_is_missing_until_it_moves() {
    let mut fleet = Fleet::start(2).await;
    fleet.hub.apply(&deployment("replicas: 2,", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", DIVIDED, "")
        .await;
    fleet
        .hub
        .wait_for_value(WEB, "/status/availableReplicas", 2)
        .await;
    drop(fleet.agents.pop());
    fleet
        .hub
        .wait_for_condition(
            "/cluster.karmada.io/v1alpha1/clusters/m2",
            "Ready",
            "Unknown",
        )
        .await;

    fleet.hub.run("scale deployment web --replicas=4").await;
    fleet.hub.run("set image deployment/web app=next").await;
    fleet.m[0].wait_for_value(WEB, IMAGE, "next").await;
    fleet.m[0]
        .run("rollout status deployment/web --timeout=60s")
        .await;
    assert_eq!(fleet.m[0].field(WEB, "/status/updatedReplicas").await, 3);
    fleet.hub.wait_for_available("web", 3).await;

    // Failover is off, and the taint is an order all the same.
    let taint = r#"[{"op":"add","path":"/spec/taints/-","value":{"key":"cluster.evenkeel.io/out-of-service","effect":"NoExecute"}}]"#;
    fleet
        .hub
        .run(&format!("patch cluster m2 --type=json -p {taint}"))
        .await;
    fleet
        .hub
        .run("rollout status deployment/web --timeout=60s")
        .await;
    assert_eq!(fleet.m[0].field(WEB, "/status/availableReplicas").await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn directly_waits_for_the_pods_of_a_cluster_that_is_deleted() {
    const POD: &str = "v1/pods/db-0";
    let fleet = Fleet::with_flags(2, &["--cluster-removal-timeout=1s"]).await;
    let directly = "failover: {cluster: {purgeMode: Directly}}";
    (fleet
        .hub
        .apply(&workload("StatefulSet", "db", "replicas: 1,", APP)))
    .await;
    (fleet.apply_policy(STATEFUL_SET, "m1", ONE_CLUSTER, directly)).await;
    fleet.m[0].wait_for_object(POD).await;
    let finalizers = |names: Value| json!({"metadata": {"finalizers": names}});
    (fleet.m[0].patch(POD, finalizers(json!(["example.com/slow"])))).await;
    (fleet.apply_policy(STATEFUL_SET, "m1, m2", ONE_CLUSTER, directly)).await;

    fleet.hub.run("delete cluster m1 --wait=false").await;
    fleet.m[0].wait_for_text(POD, "deletionTimestamp").await;
    (fleet.m[1].assert_stays(DB, "/metadata/name", Value::Null)).await;
    fleet.m[0].patch(POD, finalizers(Value::Null)).await;
    fleet.m[1].wait_for_object(POD).await;
    (fleet
        .hub
        .wait_for_deletion("/cluster.karmada.io/v1alpha1/clusters/m1"))
    .await;
}
