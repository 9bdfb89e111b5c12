//! The members of an affinity group that do not decide where it runs.

use super::fixture::{APP, Fleet, ONE_CLUSTER, WEB, binding, deployment, policy};
use crate::e2e::operations::remote;

/// Creates a member of a group in `m1`, and then a Deployment of that group that may only run in `m2`.
async fn start(kind: &str, manifest: &str, name: &str, state: &str) -> Fleet {
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    let grouped =
        format!("{ONE_CLUSTER}, workloadAffinity: {{affinity: {{groupByLabelKey: group}}}}");
    let labelled =
        |manifest: &str| manifest.replacen("metadata: {", "metadata: {labels: {group: shop}, ", 1);
    remote(&fleet.control_plane, "cordon m2").await.unwrap();
    hub.apply(&labelled(manifest)).await;
    (hub.apply(&policy(
        "PropagationPolicy",
        "q",
        kind,
        "m1, m2",
        &grouped,
        "",
    )))
    .await;
    hub.wait_for_text(&binding(name), state).await;
    remote(&fleet.control_plane, "uncordon m2").await.unwrap();
    hub.apply(&labelled(&deployment("replicas: 1", APP))).await;
    (fleet.apply_policy("apps/v1/Deployment", "m2", &grouped, "")).await;
    fleet
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_without_pods_follows_its_group_and_does_not_confine_it() {
    let map = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}";
    let fleet = start("v1/ConfigMap", map, "a-configmap", "successfully applied").await;
    fleet.m[1].wait_for_object(WEB).await;
    fleet.m[1].wait_for_object("v1/configmaps/a").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_job_does_not_confine_its_group() {
    let job = format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: task}}, spec: {{template: {{spec: {{restartPolicy: Never, {APP}}}}}}}}}"
    );
    let fleet = start("batch/v1/Job", &job, "task-job", "has finished").await;
    fleet.m[1].wait_for_object(WEB).await;
}
