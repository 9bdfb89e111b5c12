//! The members of an affinity group that do not decide where it runs.

use super::fixture::{APP, Fleet, ONE_CLUSTER, WEB, binding, deployment, policy, workload};
use crate::e2e::operations::remote;

fn grouped() -> String {
    format!("{ONE_CLUSTER}, workloadAffinity: {{affinity: {{groupByLabelKey: group}}}}")
}

fn labelled(manifest: &str) -> String {
    manifest.replacen("metadata: {", "metadata: {labels: {group: shop}, ", 1)
}

async fn place_web(fleet: &Fleet, cluster: &str) {
    (fleet.apply_policy("apps/v1/Deployment", cluster, &grouped(), "")).await;
    (fleet.hub.apply(&labelled(&deployment("replicas: 1", APP)))).await;
}

/// Creates a member of a group in `m1`, and then a Deployment of that group that may only run in `m2`.
async fn start(kind: &str, manifest: &str, name: &str) -> Fleet {
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    remote(&fleet.control_plane, "cordon m2").await.unwrap();
    hub.apply(&labelled(manifest)).await;
    (hub.apply(&policy(
        "PropagationPolicy",
        "q",
        kind,
        "m1, m2",
        &grouped(),
        "",
    )))
    .await;
    (hub.wait_for_condition(&binding(name), "FullyApplied", "True")).await;
    remote(&fleet.control_plane, "uncordon m2").await.unwrap();
    place_web(&fleet, "m2").await;
    fleet
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_without_pods_follows_its_group_and_does_not_confine_it() {
    let map = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}";
    let fleet = start("v1/ConfigMap", map, "a-configmap").await;
    fleet.m[1].wait_for_object(WEB).await;
    fleet.m[1].wait_for_object("v1/configmaps/a").await;

    fleet.hub.run("delete deployment web").await;
    fleet.m[0].wait_for_deletion("v1/configmaps/a").await;
    place_web(&fleet, "m1").await;
    fleet.m[0].wait_for_object("v1/configmaps/a").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_job_does_not_confine_its_group() {
    let job = format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: task}}, spec: {{suspend: true, template: {{spec: {{restartPolicy: Never, {APP}}}}}}}}}"
    );
    let fleet = start("batch/v1/Job", &job, "task-job").await;
    let state = binding("web-deployment");
    (fleet.hub.wait_for_condition(&state, "Scheduled", "False")).await;
    let resumed = serde_json::json!({"spec": {"suspend": false}});
    fleet.hub.patch("batch/v1/jobs/task", resumed).await;
    fleet.m[1].wait_for_object(WEB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_that_joins_a_group_keeps_its_copy_in_the_groups_cluster() {
    for (index, cluster) in ["m1", "m2"].into_iter().enumerate() {
        let fleet = Fleet::start(2).await;
        let hub = &fleet.hub;
        let peer = workload("StatefulSet", "peer", "replicas: 1", APP);
        hub.apply(&labelled(&peer)).await;
        let kind = "apps/v1/StatefulSet";
        (hub.apply(&policy(
            "PropagationPolicy",
            "q",
            kind,
            cluster,
            &grouped(),
            "",
        )))
        .await;
        (hub.wait_for_condition(&binding("peer-statefulset"), "FullyApplied", "True")).await;
        hub.apply(&labelled(&deployment("replicas: 1", APP))).await;
        (fleet.apply_policy("apps/v1/Deployment", "m1, m2", "", "")).await;
        fleet.wait_for_each(WEB, 1).await;
        let uid = fleet.m[index].field(WEB, "/metadata/uid").await;

        let joined = policy(
            "PropagationPolicy",
            "p",
            "apps/v1/Deployment",
            "m1, m2",
            &grouped(),
            "",
        )
        .replacen("metadata: {", "metadata: {namespace: $NS, ", 1);
        let simulation = format!(
            "{{apiVersion: placement.evenkeel.io/v1alpha1, kind: PlacementSimulation, spec: {{apply: [{joined}]}}}}"
        );
        let after = "create -o jsonpath={.status.workloads[*].after[*].name} -f -";
        let printed = hub.try_with(after, &simulation).await;
        assert_eq!(printed.stdout, cluster, "{}", printed.stderr);

        (fleet.apply_policy("apps/v1/Deployment", "m1, m2", &grouped(), "")).await;
        fleet.m[1 - index].wait_for_deletion(WEB).await;
        (fleet.m[index].assert_stays(WEB, "/metadata/uid", uid)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_confines_its_group() {
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: a},
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    let fleet = start("v1/PersistentVolumeClaim", claim, "a-persistentvolumeclaim").await;
    let state = binding("web-deployment");
    (fleet.hub.wait_for_condition(&state, "Scheduled", "False")).await;
    assert!(fleet.m[1].get(WEB).await.is_null());
}
