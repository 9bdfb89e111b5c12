//! Records the moves. tests/data/release-0.3.0/README.md lists them.

use std::path::Path;

use evenkeel_tests::clock::now;
use serde_json::json;

use super::{ARCHIVE, AUTOSCALER, FLAGS, ROLLOUT, UPGRADE, report_load};
use crate::e2e::{
    compatibility::{
        recording::{self, Recording},
        scenario::{
            NAMESPACE, POLICIES, STRATEGY, TIMINGS, create, deployment, items, only, place,
            wait_for_available,
        },
    },
    delivery::fixture::{APP, ApiServer, binding},
    rollouts::strategy,
};

const GPU_POD: &str =
    "containers: [{name: app, image: app, resources: {limits: {example.com/gpu: 1}}}]";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "records a fixture into the folder EVENKEEL_RECORD_INTO"]
async fn record() {
    recording::archive(ARCHIVE, module_path!(), record_into).await;
}

async fn record_into(folder: &Path) {
    let mut recording = Recording::start(&FLAGS).await;
    let hub = ApiServer::for_control_plane(&recording.control_plane, NAMESPACE).await;
    let source = recording.join("source", "eu-west-1").await;
    for cluster in ["other", "upgraded", "dead"] {
        recording.join(cluster, "eu-west-1").await;
    }
    deploy_all(&hub).await;
    let target = recording.join("target", "us-east-1").await;
    recording.lose("dead");
    start_moves(&hub, &source).await;
    start_rollout(&hub).await;
    start_preemption(&hub, &source).await;
    start_scale_down(&hub, &source).await;
    start_upgrade(&hub).await;
    let moving = "edited evacuated failed-over kept rebalanced spread stuck unhealthy";
    for name in moving.split(' ') {
        target.wait_for_object(&deployment(name)).await;
    }
    tokio::time::sleep(TIMINGS.monitor_grace).await;

    recording.save(folder).await;
}

fn preferring(first: &str, second: &str) -> String {
    format!(
        "clusterAffinities: [{{affinityName: a, clusterNames: [{first}]}}, {{affinityName: b, clusterNames: [{second}]}}]"
    )
}

fn purging(mode: &str) -> String {
    format!("failover: {{cluster: {{purgeMode: {mode}}}}}")
}

/// Deploys what has to run before `target` joins.
async fn deploy_all(hub: &ApiServer) {
    hub.put(
        "/v1/namespaces/shop",
        "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}",
    )
    .await;
    let canary = json!({"metadata": {"labels": {"ring": "canary"}}});
    hub.patch("/cluster.karmada.io/v1alpha1/clusters/source", canary)
        .await;
    hub.put(STRATEGY, &strategy("soak: 1h", "", "")).await;
    let toleration = "{key: cluster.karmada.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 1}";
    let impatient = format!(
        "{}, clusterTolerations: [{toleration}]",
        preferring("dead", "target")
    );
    let regions = "{maxSkew: 1, topologyKey: topology.kubernetes.io/region, whenUnsatisfiable: DoNotSchedule}";
    let spread = format!(
        "{}, topologySpreadConstraints: [{regions}]",
        only("source, target")
    );
    for (name, replicas, placement, spec, available) in [
        ("failed-over", 1, impatient, String::new(), 1),
        ("edited", 1, only("source"), String::new(), 1),
        ("directly", 1, only("source"), purging("Directly"), 1),
        ("kept", 1, only("source"), purging("Never"), 1),
        (
            "rebalanced",
            1,
            preferring("target", "source"),
            String::new(),
            1,
        ),
        ("spread", 2, spread, String::new(), 2),
        (
            "evacuated",
            1,
            preferring("upgraded", "target"),
            String::new(),
            1,
        ),
        (
            "staged",
            1,
            only("source, other"),
            "rolloutStrategyName: staged".into(),
            2,
        ),
        ("autoscaled", 1, only("source"), String::new(), 1),
    ] {
        place(hub, name, &placement, &spec).await;
        create(hub, name, &format!("replicas: {replicas}"), APP).await;
        wait_for_available(hub, name, available).await;
    }
}

/// Returns the address of a Deployment's only pod.
async fn pod_of(member: &ApiServer, name: &str) -> String {
    let pods = format!("v1/pods?labelSelector=app%3D{name}");
    let pods = member
        .wait_until(&pods, "there is one", |list| items(list).count() == 1)
        .await;
    format!(
        "v1/pods/{}",
        pods["items"][0]["metadata"]["name"].as_str().unwrap()
    )
}

/// Keeps the pod of a Deployment from ending.
async fn hold_pod(member: &ApiServer, name: &str) {
    let finalizer = json!({"metadata": {"finalizers": ["example.com/slow"]}});
    member.patch(&pod_of(member, name).await, finalizer).await;
}

async fn start_moves(hub: &ApiServer, source: &ApiServer) {
    hold_pod(source, "directly").await;
    place(hub, "directly", &only("target"), &purging("Directly")).await;
    hub.wait_for_text(&binding("directly-deployment"), "waits for its pods to end")
        .await;
    place(hub, "edited", &only("target"), "").await;
    place(hub, "kept", &only("target"), &purging("Never")).await;
    let rebalancer = "{apiVersion: apps.karmada.io/v1alpha1, kind: WorkloadRebalancer, metadata: {name: back},
        spec: {workloads: [{apiVersion: apps/v1, kind: Deployment, namespace: shop, name: rebalanced}]}}";
    hub.put(
        "/apps.karmada.io/v1alpha1/workloadrebalancers/back",
        rebalancer,
    )
    .await;

    let tolerating = |seconds: u32| {
        format!(
            "propagateDeps: true, failover: {{application: {{decisionConditions: {{tolerationSeconds: {seconds}}}, gracePeriodSeconds: 3600}}}}"
        )
    };
    for (name, spec, path, value) in [
        ("stuck", String::new(), "nodeSelector", "{pool: none}"),
        (
            "unhealthy",
            tolerating(5),
            "containers/0/image",
            "'app:broken'",
        ),
    ] {
        let policy = format!(
            "{{apiVersion: {POLICIES}, kind: OverridePolicy, metadata: {{name: {name}}}, spec: {{
              resourceSelectors: [{{apiVersion: apps/v1, kind: Deployment, name: {name}}}], overrideRules: [{{targetCluster: {{clusterNames: [source]}},
              overriders: {{plaintext: [{{operator: add, path: /spec/template/spec/{path}, value: {value}}}]}}}}]}}}}"
        );
        hub.put(&format!("{POLICIES}/overridepolicies/{name}"), &policy)
            .await;
        place(hub, name, &preferring("source", "target"), &spec).await;
        create(hub, name, "", APP).await;
    }
    // A simulated scheduler does not say why it leaves a pod pending.
    let condition = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/3 nodes are available", "lastTransitionTime": now()});
    let status = format!("{}/status", pod_of(source, "stuck").await);
    source
        .patch(
            &status,
            json!({"status": {"phase": "Pending", "conditions": [condition]}}),
        )
        .await;
    hub.wait_for_text(&binding("unhealthy-deployment"), "gracefulEvictionTasks")
        .await;
    // The replacement would otherwise fail too.
    place(
        hub,
        "unhealthy",
        &preferring("source", "target"),
        &tolerating(3600),
    )
    .await;
}

async fn start_rollout(hub: &ApiServer) {
    hub.wait_for_value(ROLLOUT, "/status/phase", "Succeeded")
        .await;
    create(
        hub,
        "staged",
        "replicas: 1",
        "containers: [{name: app, image: next}]",
    )
    .await;
    hub.wait_for_text(ROLLOUT, "Waiting for the soak").await;
}

async fn start_preemption(hub: &ApiServer, source: &ApiServer) {
    let gpu = json!({"example.com/gpu": "1"});
    source
        .patch(
            "/v1/nodes/node-0000/status",
            json!({"status": {"capacity": gpu, "allocatable": gpu}}),
        )
        .await;
    let class = "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 1000}";
    hub.put("/scheduling.k8s.io/v1/priorityclasses/high", class)
        .await;
    let restriction = "{apiVersion: policy.evenkeel.io/v1alpha1, kind: PlacementRestriction, metadata: {name: all}, spec: {allowedPriorityClasses: [high]}}";
    hub.put(
        "/policy.evenkeel.io/v1alpha1/placementrestrictions/all",
        restriction,
    )
    .await;
    let by_capacity = format!(
        "{}, replicaScheduling: {{replicaSchedulingType: Divided, replicaDivisionPreference: Aggregated}}",
        only("source")
    );
    // A simulated scheduler knows no GPUs.
    let pod = format!("{GPU_POD}, nodeSelector: {{kubernetes.io/hostname: node-0000}}");
    place(hub, "victim", &by_capacity, "").await;
    create(hub, "victim", "", &pod).await;
    wait_for_available(hub, "victim", 1).await;
    hold_pod(source, "victim").await;
    let priority =
        "schedulePriority: {priorityClassSource: KubePriorityClass, priorityClassName: high}";
    place(hub, "urgent", &by_capacity, priority).await;
    create(hub, "urgent", "", &pod).await;
    hub.wait_for_text(
        &binding("victim-deployment"),
        "preempted by Deployment urgent",
    )
    .await;
}

async fn start_scale_down(hub: &ApiServer, source: &ApiServer) {
    report_load(source, 6).await;
    let autoscaler = "{apiVersion: autoscaling.karmada.io/v1alpha1, kind: FederatedHPA, metadata: {name: autoscaled}, spec: {
        scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: autoscaled}, maxReplicas: 10,
        metrics: [{type: External, external: {metric: {name: loads}, scope: Shared, target: {type: AverageValue, averageValue: '1'}}}],
        behavior: {scaleDown: {stabilizationWindowSeconds: 3600}}}}";
    hub.put(AUTOSCALER, autoscaler).await;
    wait_for_available(hub, "autoscaled", 6).await;
    report_load(source, 2).await;
    hub.wait_for_text(AUTOSCALER, "ScaleDownStabilized").await;
}

async fn start_upgrade(hub: &ApiServer) {
    let labels = json!({"metadata": {"labels": {"upgrade": "next"}}});
    hub.patch("/cluster.karmada.io/v1alpha1/clusters/upgraded", labels)
        .await;
    let upgrade = "{apiVersion: hosted.evenkeel.io/v1alpha1, kind: FleetUpgrade, metadata: {name: next},
        spec: {clusterSelector: {matchLabels: {upgrade: next}}, kubernetesVersion: '1.37', evacuate: true}}";
    hub.put(UPGRADE, upgrade).await;
    let approval = json!({"apiVersion": "rollout.evenkeel.io/v1alpha1", "kind": "ClusterRolloutApproval",
        "metadata": {"name": "next"}, "spec": {"rolloutKind": "FleetUpgrade", "rolloutName": "next", "stage": "remaining"}});
    hub.create(
        "/rollout.evenkeel.io/v1alpha1/clusterrolloutapprovals",
        &approval,
    )
    .await;
    hub.wait_for_value(UPGRADE, "/status/clusters/0/state", "Draining")
        .await;
}
