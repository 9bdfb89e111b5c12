//! Autoscaling on real members.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use evenkeel_simulate::clock;
use evenkeel_tests::{
    harness::{Agent, ControlPlane, Target, Timings, etcd::Etcd, eventually},
    real::objects::Objects,
};
use futures::FutureExt as _;
use serde_json::{Value, json};

use super::{AUTOSCALER, TARGET, autoscaler, metrics_api};
use crate::e2e::{
    JOINS,
    delivery::fixture::{
        ApiServer, Fleet, SETTLE_TIMEOUT, WEB, binding, condition, deployment, policy,
    },
    trust::assert_contains,
};

const PERIOD: &str = "--horizontal-pod-autoscaler-sync-period=1s";
const POD: &str = "containers: [{name: app, image: app, resources: {requests: {cpu: 100m}}}]";
const ZONE: &str = "topology.kubernetes.io/zone";

/// The millicores that users cause. The pods of the members that are up share them evenly.
#[derive(Default)]
struct Load {
    millicores: AtomicUsize,
    is_down: [AtomicBool; 2],
}

/// Serves the load as the pods' CPU usage, and as an external metric that all members see.
async fn serve_load(members: &[Target]) -> Arc<Load> {
    let load = Arc::<Load>::default();
    let clients: Arc<[_]> = members
        .iter()
        .map(|one| Objects(one.client.clone()))
        .collect();
    for (index, member) in members.iter().enumerate() {
        let (load, clients) = (Arc::clone(&load), Arc::clone(&clients));
        let source = move |asked: metrics_api::Asked| {
            let (load, clients) = (Arc::clone(&load), Arc::clone(&clients));
            async move {
                let (total, now) = (load.millicores.load(Ordering::Relaxed), clock::now());
                if asked.group != "metrics.k8s.io" {
                    return Some(vec![json!({"metricName": "queue", "timestamp": now, "value": total.to_string()})]);
                }
                let path = format!("/api/v1/namespaces/{}/pods?fieldSelector=status.phase%3DRunning", asked.namespace);
                let mut running = Vec::new();
                for (client, is_down) in clients.iter().zip(&load.is_down) {
                    let mut pods = client.list(&path).await.ok()?;
                    pods.retain(|_| !is_down.load(Ordering::Relaxed));
                    running.push(pods);
                }
                let each = total / running.iter().map(Vec::len).sum::<usize>().max(1);
                let usage = |pod: &Value| json!({"metadata": {"name": pod["metadata"]["name"]}, "timestamp": clock::now(), "window": "0s",
                    "containers": [{"name": "app", "usage": {"cpu": format!("{each}m")}}]});
                Some(running[index].iter().map(usage).collect())
            }
            .boxed()
        };
        metrics_api::install(member, Arc::new(source)).await;
    }
    load
}

/// Waits until the members run so many replicas.
async fn wait_for_pods(members: &[ApiServer], expected: &[i64]) {
    for (member, replicas) in members.iter().zip(expected) {
        member
            .wait_for_value(WEB, "/status/availableReplicas", *replicas)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_zone_spread_deployment_follows_its_load_through_the_loss_of_a_cluster() {
    let members = Vec::from(<[_; 2]>::from(tokio::join!(
        Target::dedicated("m1"),
        Target::dedicated("m2")
    )));
    for member in &members {
        let zone = format!("{ZONE}={}", member.name);
        member
            .kubectl()
            .ok(&["label", "nodes", "--all", "--overwrite", &zone])
            .await;
    }
    let load = serve_load(&members).await;
    let set = |millicores| load.millicores.store(millicores, Ordering::Relaxed);
    let flags = [PERIOD, "--failover", "--failover-toleration=20s"];
    let mut fleet = Fleet::with_members(members, &flags).await;
    let spread = format!(
        "topologySpreadConstraints: [{{maxSkew: 1, topologyKey: {ZONE}, whenUnsatisfiable: DoNotSchedule}}]"
    );
    fleet.hub.apply("{apiVersion: rollout.evenkeel.io/v1alpha1, kind: RolloutStrategy, metadata: {name: gated},
        spec: {stages: [{name: all, labelSelector: {}, requireApproval: true}]}}").await;
    fleet
        .apply_policy(
            "apps/v1/Deployment",
            "m1, m2",
            &spread,
            "rolloutStrategyName: gated",
        )
        .await;
    // The manifest leaves the replicas to the autoscaler.
    fleet.hub.apply(&deployment("", POD)).await;
    set(100);
    let spec = "minReplicas: 2, maxReplicas: 12, behavior: {scaleDown: {stabilizationWindowSeconds: 2}},
        metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}]";
    fleet.hub.apply(&autoscaler(spec)).await;
    wait_for_pods(&fleet.m, &[1, 1]).await;

    set(400);
    wait_for_pods(&fleet.m, &[4, 4]).await;
    fleet
        .hub
        .wait_for_event("FederatedHPA", "SuccessfulRescale", "(target 50%)")
        .await;
    // Samples from different moments of the growth may ask for one more replica, which then goes again.
    eventually("the autoscaler has settled", SETTLE_TIMEOUT, async || {
        wait_for_pods(&fleet.m, &[4, 4]).await;
        let why = ["why", "deploy/web", "-n", &fleet.members[0].namespace];
        let shown =
            fleet.hub.try_with("get fhpa", "").await.stdout + &fleet.control_plane.command(&why);
        let expected = [
            "cpu: 50%/50%",
            "->8, ",
            "FederatedHPA web keeps 2 to 12 replicas: cpu is 50% (target 50%).",
            "→ 8 replicas, because cpu is",
        ];
        let is_shown = expected.iter().all(|text| shown.contains(text));
        is_shown.then_some(()).ok_or(shown)
    })
    .await;

    // The load falls as a cluster dies. The replicas stay until that cluster's have moved.
    fleet.agents[1].kill();
    assert_contains(
        &fleet
            .hub
            .wait_for_condition(AUTOSCALER, "MetricsComplete", "False")
            .await,
        "while m2 ",
    );
    set(150);
    load.is_down[1].store(true, Ordering::Relaxed);
    let is_held = |object: &Value| condition(object, "ScalingLimited")["reason"] == "ClusterSilent";
    fleet
        .hub
        .wait_until(AUTOSCALER, "a silent cluster holds it", is_held)
        .await;
    fleet.hub.assert_stays(WEB, "/spec/replicas", 8).await;
    let status = fleet
        .control_plane
        .object("/evenkeel/reports/status")
        .await
        .unwrap();
    assert_contains(
        &status["problems"].to_string(),
        "The workload is not scaled down while m2",
    );
    wait_for_pods(&fleet.m, &[3]).await;
    set(300);
    wait_for_pods(&fleet.m, &[6]).await;

    // A quota stops the growth where it is full, and holds nothing back.
    fleet.hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {name: team}, spec: {overall: {cpu: 800m}}}").await;
    set(600);
    wait_for_pods(&fleet.m, &[8]).await;
    let is_full = |object: &Value| condition(object, "ScalingLimited")["reason"] == "QuotaExceeded";
    fleet
        .hub
        .wait_until(AUTOSCALER, "the quota stops it", is_full)
        .await;
    fleet.hub.assert_stays(WEB, "/spec/replicas", 8).await;
    assert_ne!(
        condition(
            &fleet.hub.get(&binding("web-deployment")).await,
            "Scheduled"
        )["reason"],
        "QuotaExceeded"
    );
    let rollout = "rollout.evenkeel.io/v1alpha1/stagedrollouts/web-deployment";
    assert_eq!(fleet.hub.field(rollout, "/status/revision").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_reach_the_leader_from_push_mode_and_through_a_standby() {
    let members = [Target::dedicated("pulled").await];
    let load = serve_load(&members).await;
    let set = |length| load.millicores.store(length, Ordering::Relaxed);
    let etcd = Etcd::start();
    let (flags, timings) = (
        [PERIOD, &etcd.flag()],
        Timings {
            monitor_grace: std::time::Duration::from_secs(20),
            ..Timings::SHORT
        },
    );
    let mut leader = ControlPlane::start_with(timings, &flags).await;
    let info = "/api/v1/namespaces/kube-public/configmaps/cluster-info";
    eventually("the first replica leads", JOINS, async || {
        leader.object(info).await
    })
    .await;
    let standby = ControlPlane::start_with(timings, &flags).await;
    let server = format!("--server=https://{}", standby.address);
    let join = standby.join_flags_with(&["--cluster-name=pulled", &server]);
    let agent = Agent::start("pulled", &join, &members[0].kubeconfig, &standby, &[]);
    standby.wait_for_full_status("pulled", JOINS).await;
    let namespace = members[0].namespace.clone();
    let mut fleet = Fleet {
        agents: vec![agent],
        hub: ApiServer::for_control_plane(&standby, &namespace).await,
        m: vec![ApiServer::for_member(&members[0], &namespace)],
        control_plane: standby,
        members: members.into(),
    };
    fleet.hub.run("create namespace $NS").await;
    fleet
        .hub
        .apply(&policy(
            "PropagationPolicy",
            "p",
            "apps/v1/Deployment",
            "pulled, pushed",
            "",
            "conflictResolution: Overwrite",
        ))
        .await;
    fleet.hub.apply(&deployment("", POD)).await;
    set(30);
    let spec = "maxReplicas: 12, behavior: {scaleDown: {stabilizationWindowSeconds: 3600}},
        metrics: [{type: External, external: {metric: {name: queue}, scope: Shared, target: {type: AverageValue, averageValue: 10}}}]";
    fleet.hub.apply(&autoscaler(spec)).await;
    wait_for_pods(&fleet.m, &[3]).await;

    // The questions of a preflight take the same way.
    let file = fleet
        .control_plane
        .folder
        .write("web.yaml", &deployment("", POD));
    let printed = crate::e2e::operations::remote(
        &fleet.control_plane,
        &format!("preflight -n {namespace} -f {}", file.display()),
    )
    .await;
    assert_eq!(printed.unwrap(), "1 accepted, 0 rejected, 0 unchecked.\n");

    // An override that sets the replicas in every cluster stops the scaling.
    fleet.hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: two}, spec: {
        resourceSelectors: [{apiVersion: apps/v1, kind: Deployment}],
        overrideRules: [{overriders: {plaintext: [{path: /spec/replicas, operator: replace, value: 2}]}}]}}").await;
    fleet.hub.wait_for_text(AUTOSCALER, "ReplicasPinned").await;
    fleet.hub.run("delete overridepolicy two").await;
    fleet
        .hub
        .wait_for_text(AUTOSCALER, "DesiredWithinRange")
        .await;
    wait_for_pods(&fleet.m, &[3]).await;

    // The next leader goes on with the window, and has nothing to write.
    set(10);
    fleet
        .hub
        .wait_for_text(AUTOSCALER, "ScaleDownStabilized")
        .await;
    let version = fleet
        .hub
        .field(AUTOSCALER, "/metadata/resourceVersion")
        .await;
    leader.kill();
    eventually("the standby decides", SETTLE_TIMEOUT, async || {
        let reconciles = r#"evenkeel_reconciles_total{controller="autoscaler",result="requeue"}"#;
        let count = fleet.control_plane.try_metric(reconciles).await?;
        (count > 4.0)
            .then_some(())
            .ok_or(format!("{count} reconciles"))
    })
    .await;
    fleet
        .hub
        .assert_stays(AUTOSCALER, "/metadata/resourceVersion", version)
        .await;

    fleet.hub.run("delete cluster pulled").await;
    fleet.agents.clear();
    fleet.join_in_push_mode("pushed").await;
    set(50);
    wait_for_pods(&fleet.m, &[5]).await;
    fleet.m[0].apply(&format!(
        "{{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {{name: own}}, spec: {{{TARGET}, minReplicas: 5, maxReplicas: 5}}}}"
    )).await;
    fleet
        .hub
        .wait_for_event("FederatedHPA", "MemberAutoscalerFound", "own in pushed")
        .await;

    // Without an autoscaler, the cluster is no longer asked.
    fleet.hub.run("delete fhpa web").await;
    let asked = "/metadata/annotations/autoscaling.evenkeel.io~1report-metrics";
    fleet
        .hub
        .wait_for_value(
            "/cluster.karmada.io/v1alpha1/clusters/pushed",
            asked,
            Value::Null,
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_federated_autoscaler_takes_over_the_pods_that_run() {
    const OWN: &str = "autoscaling/v2/horizontalpodautoscalers/own";
    let fleet = Fleet::with_flags(1, &[PERIOD]).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    hub.apply(&deployment("replicas: 1", POD)).await;
    (fleet.apply_policy(
        "apps/v1/Deployment autoscaling/v2/HorizontalPodAutoscaler",
        "m1",
        "",
        "",
    ))
    .await;
    member.wait_for_object(WEB).await;
    hub.apply(&format!(
        "{{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {{name: own}}, spec: {{{TARGET}, minReplicas: 3, maxReplicas: 3}}}}"
    ))
    .await;
    wait_for_pods(&fleet.m, &[3]).await;
    let pods = async || {
        let all = member.objects.list(&member.path("v1/pods")).await.unwrap();
        all.iter()
            .map(|pod| pod["metadata"]["uid"].clone())
            .collect::<Vec<_>>()
    };
    let before = pods().await;

    // One release replaces the first autoscaler with the second.
    hub.apply(&autoscaler("maxReplicas: 9")).await;
    hub.objects
        .delete(&hub.path(OWN), "Background")
        .await
        .unwrap();
    hub.wait_for_value(WEB, "/spec/replicas", 3).await;
    member.wait_for_deletion(OWN).await;
    member.assert_stays(WEB, "/spec/replicas", 3).await;
    assert_eq!(pods().await, before);

    hub.run("label deployment web resourcetemplate.karmada.io/retain-replicas=true")
        .await;
    hub.wait_for_text(AUTOSCALER, "retain-replicas leaves the replicas to m1")
        .await;
}
