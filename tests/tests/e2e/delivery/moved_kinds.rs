//! Moves of the objects that the simulation has no model of.

use serde_json::{Value, json};

use super::fixture::{
    APP, Fleet, ONE_CLUSTER, WEB, binding, deployment, policy, widget_crd, workload,
};
use crate::e2e::operations::{assert_has, remote};

async fn assert_waits(fleet: &Fleet, name: &str, text: &str) {
    fleet.hub.wait_for_text(&binding(name), text).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_set_is_not_given_up_for_one_without_pods() {
    const SET: &str = "apps/v1/daemonsets/web";
    let fleet = Fleet::start(2).await;
    let nowhere = "{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: nowhere}, spec: {
        resourceSelectors: [{apiVersion: apps/v1, kind: DaemonSet}], overrideRules: [{targetCluster: {clusterNames: [m2]},
        overriders: {plaintext: [{operator: add, path: /spec/template/spec/nodeSelector, value: {gpu: none}}]}}]}}";
    fleet.hub.apply(nowhere).await;
    fleet
        .hub
        .apply(&workload("DaemonSet", "web", "", APP))
        .await;
    fleet.apply_policy("apps/v1/DaemonSet", "m1", "", "").await;
    fleet.hub.wait_for_text(SET, "numberAvailable").await;

    fleet.apply_policy("apps/v1/DaemonSet", "m2", "", "").await;
    fleet.m[1]
        .wait_for_value(SET, "/status/observedGeneration", 1)
        .await;
    fleet.m[0].assert_stays(SET, "/metadata/name", "web").await;
    assert_waits(&fleet, "web-daemonset", "waits for the replacement in m2").await;
    fleet.hub.run("delete overridepolicy nowhere").await;
    fleet.m[0].wait_for_deletion(SET).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cron_job_is_suspended_and_leaves_when_its_run_has_ended() {
    move_cron_job(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cron_job_is_not_resumed_once_its_replacement_has_the_schedule() {
    move_cron_job(false).await;
}

/// Moves a CronJob to m2 during a run. Unless m2 `has_copy` already, the move is then cancelled.
async fn move_cron_job(has_copy: bool) {
    const CRON: &str = "batch/v1/cronjobs/report";
    let fleet = Fleet::start(2).await;
    // A suspended Job stays active.
    let cron = format!(
        "{{apiVersion: batch/v1, kind: CronJob, metadata: {{name: report}}, spec: {{schedule: '0 0 29 2 *',
          jobTemplate: {{spec: {{suspend: true, template: {{spec: {{restartPolicy: Never, {APP}}}}}}}}}}}}}"
    );
    fleet.hub.apply(&cron).await;
    let first = if has_copy { "m1, m2" } else { "m1" };
    fleet.apply_policy("batch/v1/CronJob", first, "", "").await;
    fleet.m[0].wait_for_object(CRON).await;
    fleet.m[0].run("create job run --from=cronjob/report").await;
    let job = fleet.m[0].field("batch/v1/jobs/run", "/metadata").await;
    let active = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "run", "namespace": job["namespace"], "uid": job["uid"]});
    fleet.m[0]
        .patch(
            &format!("{CRON}/status"),
            json!({"status": {"active": [active]}}),
        )
        .await;
    fleet
        .hub
        .wait_for_value(CRON, "/status/active/0/name", "run")
        .await;

    fleet.apply_policy("batch/v1/CronJob", "m2", "", "").await;
    assert_waits(&fleet, "report-cronjob", "waits for its active Jobs to end").await;
    fleet.m[0].wait_for_value(CRON, "/spec/suspend", true).await;
    fleet.m[1]
        .wait_for_value(CRON, "/spec/suspend", false)
        .await;
    if !has_copy {
        // Resuming the old copy would repeat the replacement's last run.
        fleet
            .hub
            .wait_for_condition(&binding("report-cronjob"), "FullyApplied", "True")
            .await;
        fleet
            .apply_policy("batch/v1/CronJob", "m1, m2", "", "")
            .await;
        fleet.m[0].assert_stays(CRON, "/spec/suspend", true).await;
        fleet.apply_policy("batch/v1/CronJob", "m2", "", "").await;
    }
    fleet.m[0].run("delete job run").await;
    fleet.m[0].wait_for_deletion(CRON).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_deployment_moves_unless_the_pause_holds_a_change_back() {
    let fleet = Fleet::start(2).await;
    fleet.hub.apply(&deployment("replicas: 2", APP)).await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    fleet
        .hub
        .wait_for_value(WEB, "/status/availableReplicas", 2)
        .await;
    fleet.hub.run("rollout pause deployment/web").await;

    fleet.apply_policy("apps/v1/Deployment", "m2", "", "").await;
    fleet.m[0].wait_for_deletion(WEB).await;
    fleet.m[1].wait_for_value(WEB, "/spec/paused", true).await;
    assert_eq!(fleet.m[1].field(WEB, "/status/availableReplicas").await, 2);

    fleet
        .hub
        .run("set image deployment/web app=unreleased")
        .await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    assert_waits(
        &fleet,
        "web-deployment",
        "starts no pod until the Deployment is resumed",
    )
    .await;
    fleet.m[0]
        .assert_stays(WEB, "/status/replicas", Value::Null)
        .await;
    fleet.hub.run("rollout resume deployment/web").await;
    fleet.m[1].wait_for_deletion(WEB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_repeats_no_pod_and_waits_for_no_address_that_was_missing_before() {
    const POD: &str = "v1/pods/once";
    const SERVICE: &str = "v1/services/web";
    let fleet = Fleet::start(2).await;
    let kinds = "v1/Pod v1/Service";
    fleet.hub.run("run once --image=app --restart=Never").await;
    fleet
        .hub
        .run("create service loadbalancer web --tcp=80")
        .await;
    fleet.apply_policy(kinds, "m1", ONE_CLUSTER, "").await;
    fleet.m[0]
        .wait_for_value(POD, "/status/phase", "Running")
        .await;
    fleet.m[0]
        .patch(
            &format!("{POD}/status"),
            json!({"status": {"phase": "Succeeded"}}),
        )
        .await;
    fleet
        .hub
        .wait_for_value(POD, "/status/phase", "Succeeded")
        .await;
    fleet.apply_policy(kinds, "m1, m2", ONE_CLUSTER, "").await;

    assert_has(
        &remote(&fleet.control_plane, "drain m1 --timeout=60s")
            .await
            .unwrap(),
        &[
            "/once: stays, because it has finished",
            "cluster/m1 drained",
        ],
    );
    assert_eq!(fleet.m[0].get(SERVICE).await, Value::Null);
    assert_eq!(fleet.m[1].get(POD).await, Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_names_a_copy_that_is_never_purged() {
    let fleet = Fleet::start(2).await;
    let never = "failover: {cluster: {purgeMode: Never}}";
    fleet.hub.apply(&deployment("replicas: 1", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", never)
        .await;
    fleet.wait_for_each(WEB, 1).await;
    for arguments in ["drain m1 --dry-run", "drain m1 --dry-run --force"] {
        assert_has(
            &remote(&fleet.control_plane, arguments).await.unwrap(),
            &["/web: would block the drain: With purgeMode Never"],
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_follows_a_crd_and_knows_what_an_add_on_keeps() {
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    let run = async |arguments| remote(&fleet.control_plane, arguments).await.unwrap();
    for member in &fleet.members {
        member.delete_on_drop(&hub.path(super::fixture::WIDGET_CRD));
    }
    hub.apply(&widget_crd("")).await;
    hub.run("wait --for=condition=Established crd/widgets.$NS.test")
        .await;
    hub.apply("{apiVersion: $NS.test/v1, kind: Widget, metadata: {name: one}}")
        .await;
    let kinds = "apiextensions.k8s.io/v1/CustomResourceDefinition $NS.test/v1/Widget";
    let widgets = |clusters| {
        policy(
            "ClusterPropagationPolicy",
            "widgets",
            kinds,
            clusters,
            ONE_CLUSTER,
            "",
        )
    };
    hub.apply(&widgets("m1")).await;
    fleet.m[0].wait_for_object("$NS.test/v1/widgets/one").await;
    hub.apply(&widgets("m1, m2")).await;
    assert_has(
        &run("drain m1 --dry-run").await,
        &[
            "/one: would move to m2",
            ".test: would leave after the objects that need it",
        ],
    );

    hub.apply(&workload("DaemonSet", "web", "", APP)).await;
    let tolerating = "clusterTolerations: [{key: cluster.evenkeel.io/drain, operator: Exists}]";
    fleet
        .apply_policy("apps/v1/DaemonSet", "m1", tolerating, "")
        .await;
    fleet.m[0].wait_for_object("apps/v1/daemonsets/web").await;
    let stays = "because a workload that stays may need it";
    assert_has(
        &run("drain m1 --dry-run").await,
        &[&format!("/one: would stay, {stays}")],
    );
    assert_has(
        &run("drain m1 --timeout=60s").await,
        &[&format!("/one: stays, {stays}")],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_that_is_paused_and_scaled_leaves_a_dead_cluster() {
    let mut fleet = Fleet::start(2).await;
    fleet.hub.apply(&deployment("replicas: 1", APP)).await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    (fleet.hub.run("rollout status deployment/web --timeout=60s")).await;
    fleet.agents[0].kill();
    fleet.hub.run("rollout pause deployment/web").await;
    fleet.hub.run("scale deployment web --replicas=2").await;

    fleet.apply_policy("apps/v1/Deployment", "m2", "", "").await;
    (fleet.m[1].wait_for_value(WEB, "/status/availableReplicas", 2)).await;
    fleet.m[1].wait_for_value(WEB, "/spec/paused", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_job_is_not_given_up_for_one_whose_pod_is_pending() {
    const JOB: &str = "batch/v1/jobs/train";
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: broken}, spec: {
        resourceSelectors: [{apiVersion: batch/v1, kind: Job}], overrideRules: [{targetCluster: {clusterNames: [m2]},
        overriders: {plaintext: [{operator: replace, path: /spec/template/spec/containers/0/image, value: missing}]}}]}}").await;
    hub.run("create job train --image=endless").await;
    fleet.apply_policy("batch/v1/Job", "m1", "", "").await;
    hub.wait_for_value(JOB, "/status/active", 1).await;
    fleet.m[0].wait_for_value(JOB, "/status/ready", 1).await;

    fleet.apply_policy("batch/v1/Job", "m2", "", "").await;
    fleet.m[1].wait_for_value(JOB, "/status/active", 1).await;
    (fleet.m[0].assert_stays(JOB, "/metadata/name", "train")).await;
    assert_waits(&fleet, "train-job", "waits for the replacement in m2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebalancer_finds_a_workload_with_a_long_name() {
    let fleet = Fleet::start(1).await;
    let (hub, name) = (&fleet.hub, "a".repeat(250));
    hub.run(&format!("create configmap {name}")).await;
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    (fleet.m[0].wait_for_object(&format!("v1/configmaps/{name}"))).await;
    hub.apply(&format!(
        "{{apiVersion: apps.karmada.io/v1alpha1, kind: WorkloadRebalancer, metadata: {{name: again}},
          spec: {{workloads: [{{apiVersion: v1, kind: ConfigMap, namespace: $NS, name: {name}}}]}}}}"
    )).await;
    let request = "/apps.karmada.io/v1alpha1/workloadrebalancers/again";
    (hub.wait_for_value(request, "/status/observedWorkloads/0/result", "Successful")).await;
}
