//! Workloads compete for an extended resource that only this test's nodes have.

use evenkeel_tests::harness::eventually;
use serde_json::{Value, json};

use super::{DYNAMIC, policy};
use crate::e2e::{
    ARRIVES,
    delivery::fixture::{Fleet, binding, workload},
    trust::assert_contains,
};

const IN_M1: &str = "clusterAffinity: {clusterNames: [m1]}";

fn pod(gpus: u32) -> String {
    format!(
        "containers: [{{name: app, image: endless, resources: {{limits: {{$NS.test/gpu: {gpus}}}}}}}]"
    )
}

fn class(name: &str) -> String {
    format!(
        "schedulePriority: {{priorityClassSource: KubePriorityClass, priorityClassName: {name}}}"
    )
}

fn app(name: &str, (replicas, gpus): (u32, u32), placement: &str, spec: &str) -> String {
    let deployment = workload(
        "Deployment",
        name,
        &format!("replicas: {replicas}"),
        &pod(gpus),
    );
    [policy(name, placement, spec), deployment].join("\n---\n")
}

/// Sets the GPUs of one node, and waits for their report.
async fn set_gpus(fleet: &Fleet, member: usize, node: usize, gpus: Option<u32>) {
    let resource = format!("{}.test/gpu", fleet.members[0].namespace);
    let amount = json!({&resource: gpus.map(|gpus| gpus.to_string())});
    let address = format!("/v1/nodes/node-{node:04}/status");
    fleet.m[member]
        .patch(
            &address,
            json!({"status": {"capacity": amount, "allocatable": amount}}),
        )
        .await;
    if let Some(gpus) = gpus {
        let topology = format!(
            "/topology.evenkeel.io/v1alpha1/clustertopologies/m{}",
            member + 1
        );
        fleet
            .hub
            .wait_for_text(&topology, &format!("\"{resource}\":\"{gpus}\""))
            .await;
    }
}

async fn simulate_apps(fleet: &Fleet, apps: &[String]) -> Value {
    let objects = (apps.join(",").replace("\n---\n", ","))
        .replace("metadata: {name:", "metadata: {namespace: $NS, name:");
    let simulation = format!(
        "{{apiVersion: placement.evenkeel.io/v1alpha1, kind: PlacementSimulation, spec: {{apply: [{objects}]}}}}"
    );
    let printed = fleet.hub.try_with("create -o json -f -", &simulation).await;
    serde_json::from_str(&printed.stdout).expect(&printed.stderr)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simulation_says_when_small_pods_may_leave_a_node_for_an_unplaced_large_one() {
    let fleet = Fleet::start(1).await;
    for (node, gpus) in [(0, 5), (1, 4)] {
        set_gpus(&fleet, 0, node, Some(gpus)).await;
    }
    // The workloads are scheduled in the order of their names.
    for (name, small, may_fit) in [("first", 1, true), ("first", 7, false), ("small", 1, false)] {
        let apps = [
            app(name, (small, 1), IN_M1, ""),
            app("large", (3, 3), &format!("{IN_M1}, {DYNAMIC}"), ""),
        ];
        let answer = simulate_apps(&fleet, &apps).await;
        let large = &answer["status"]["workloads"][usize::from(name == "first")];
        assert!(large["unplacedReplicas"].as_i64() > Some(0), "{answer}");
        let message = large["message"].to_string();
        assert_eq!(
            message.contains("replicas may fit in m1,"),
            may_fit,
            "{answer}"
        );
    }
    for node in 0..2 {
        set_gpus(&fleet, 0, node, None).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simulation_says_when_small_pods_may_leave_no_node_for_a_large_one() {
    let fleet = Fleet::start(1).await;
    for (node, gpus) in [(0, 4), (1, 5)] {
        set_gpus(&fleet, 0, node, Some(gpus)).await;
    }
    for (replicas, is_uncertain) in [(1, false), (2, true)] {
        let apps =
            [("small", 1), ("large", 3)].map(|(name, gpus)| app(name, (replicas, gpus), IN_M1, ""));
        let answer = simulate_apps(&fleet, &apps).await;
        let warned = |index: usize| {
            let workload = &answer["status"]["workloads"][index];
            assert_eq!(workload["unplacedReplicas"], 0, "{workload}");
            workload["message"]
                .to_string()
                .contains("may be stuck in m1")
        };
        assert_eq!([warned(0), warned(1)], [is_uncertain, false]);
    }
    for node in 0..2 {
        set_gpus(&fleet, 0, node, None).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simulation_says_when_pending_pods_may_take_what_a_preemption_frees() {
    let fleet = start().await;
    set_gpus(&fleet, 0, 0, Some(2)).await;
    let by_capacity = format!("{IN_M1}, {DYNAMIC}");
    fleet
        .hub
        .apply(&app("victim", (2, 1), &by_capacity, ""))
        .await;
    fleet.m[0].wait_for_available("victim", 2).await;
    for (placement, races) in [(&by_capacity[..], false), (IN_M1, true)] {
        let objects = [
            app("urgent", (2, 1), &by_capacity, &class("high")),
            app("other", (1, 1), placement, ""),
        ];
        let objects = (objects.join(",").replace("\n---\n", ","))
            .replace("metadata: {name:", "metadata: {namespace: $NS, name:");
        let simulation = format!(
            "{{apiVersion: placement.evenkeel.io/v1alpha1, kind: PlacementSimulation, spec: {{apply: [{objects}]}}}}"
        );
        let answer = eventually("the simulation has the victim", ARRIVES, async || {
            let printed = fleet.hub.try_with("create -o json -f -", &simulation).await;
            let answer: Value = serde_json::from_str(&printed.stdout).expect(&printed.stderr);
            let has_victim = printed.stdout.contains("\"Preempted\"");
            has_victim.then_some(answer).ok_or(printed.stdout)
        })
        .await;
        let warned: Vec<_> = (answer["status"]["workloads"].as_array().unwrap().iter())
            .filter(|one| one["message"].to_string().contains("a preemption frees"))
            .map(|one| one["resource"]["name"].as_str().unwrap())
            .collect();
        assert_eq!(warned, ["other", "urgent"][..usize::from(races) * 2]);
    }
    set_gpus(&fleet, 0, 0, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simulation_gives_what_a_preemptor_leaves_by_priority_and_warns_of_equal_ones() {
    let fleet = start().await;
    let hub = &fleet.hub;
    set_gpus(&fleet, 0, 0, Some(2)).await;
    let by_capacity = format!("{IN_M1}, {DYNAMIC}");
    hub.apply(&app("victim", (2, 1), &by_capacity, "")).await;
    fleet.m[0].wait_for_available("victim", 2).await;
    // The end of a reservation would make the simulation try the waiting workloads anyway.
    tokio::time::sleep(std::time::Duration::from_secs(16)).await;
    let urgent = app("urgent", (1, 1), &by_capacity, &class("high"))
        .replace("\n---\n", ",")
        .replace("metadata: {name:", "metadata: {namespace: $NS, name:");
    let simulation = format!(
        "{{apiVersion: placement.evenkeel.io/v1alpha1, kind: PlacementSimulation, spec: {{apply: [{urgent}]}}}}"
    );
    let elsewhere = format!("clusterAffinity: {{clusterNames: [m2]}}, {DYNAMIC}");
    for (placement, spec, expected) in [
        (&elsewhere, String::new(), (1, false)),
        (&by_capacity, String::new(), (1, true)),
        (&by_capacity, class("polite"), (2, false)),
    ] {
        hub.apply(&app("waiter", (1, 1), placement, &spec)).await;
        hub.wait_for_condition(&binding("waiter-deployment"), "Scheduled", "False")
            .await;
        eventually("the simulation has the victim", ARRIVES, async || {
            let printed = hub.try_with("create -o json -f -", &simulation).await;
            let answer: Value = serde_json::from_str(&printed.stdout).expect(&printed.stderr);
            let mut workloads = answer["status"]["workloads"]
                .as_array()
                .into_iter()
                .flatten();
            let is_expected = workloads.any(|one| {
                one["resource"]["name"] == "victim"
                    && one["unplacedReplicas"] == expected.0
                    && one["message"].to_string().contains("waits too") == expected.1
            });
            is_expected.then_some(()).ok_or(printed.stdout)
        })
        .await;
    }
    set_gpus(&fleet, 0, 0, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simulation_says_when_pending_pods_may_send_a_later_workload_elsewhere() {
    let fleet = Fleet::start(1).await;
    set_gpus(&fleet, 0, 0, Some(2)).await;
    let spread = "spreadConstraints: [{spreadByField: cluster, minGroups: 1, maxGroups: 1}]";
    for (gpus, choice, races) in [(1, DYNAMIC, false), (3, DYNAMIC, true), (3, spread, true)] {
        let objects = [
            app("first", (1, gpus), IN_M1, ""),
            app("second", (1, 1), &format!("{IN_M1}, {choice}"), ""),
        ];
        let objects = (objects.join(",").replace("\n---\n", ","))
            .replace("metadata: {name:", "metadata: {namespace: $NS, name:");
        let simulation = format!(
            "{{apiVersion: placement.evenkeel.io/v1alpha1, kind: PlacementSimulation, spec: {{apply: [{objects}]}}}}"
        );
        let printed = fleet.hub.try_with("create -o json -f -", &simulation).await;
        let answer: Value = serde_json::from_str(&printed.stdout).expect(&printed.stderr);
        let warned: Vec<_> = (answer["status"]["workloads"].as_array().unwrap().iter())
            .filter(|one| {
                one["message"]
                    .to_string()
                    .contains("until its agent has reported")
            })
            .map(|one| one["resource"]["name"].as_str().unwrap())
            .collect();
        assert_eq!(warned, ["second"][..usize::from(races)], "{answer}");
    }
    set_gpus(&fleet, 0, 0, None).await;
}

async fn start() -> Fleet {
    start_with("--failover-interval=100ms").await
}

async fn start_with(interval: &str) -> Fleet {
    let fleet = Fleet::with_flags(2, &["--preemption", "--failover", interval]).await;
    let classes = [("low", 10, ""), ("high", 1000, ""), ("polite", 1000, "preemptionPolicy: Never"), ("top", 2000, "")].map(|(name, value, more)| {
        format!("{{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {{name: {name}}}, value: {value}, {more}}}")
    });
    fleet.hub.apply(&classes.join("\n---\n")).await;
    let restriction =
        "{apiVersion: policy.evenkeel.io/v1alpha1, kind: PlacementRestriction, metadata: {name: r},
        spec: {allowedPriorityClasses: [low, high, polite]}}";
    fleet.hub.apply(restriction).await;
    fleet
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preemptor_evicts_the_cheapest_victims_and_only_if_it_then_fits() {
    let fleet = start().await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    set_gpus(&fleet, 0, 0, Some(6)).await;
    let by_capacity = format!("{IN_M1}, {DYNAMIC}");
    // `many` and `copy` have no class. Evicting either frees two GPUs.
    let others = [
        app("many", (2, 1), &by_capacity, ""),
        app("copy", (1, 2), IN_M1, ""),
        app("classy", (1, 2), &by_capacity, &class("low")),
    ];
    hub.apply(&others.join("\n---\n")).await;
    for (name, replicas) in [("many", 2), ("copy", 1), ("classy", 1)] {
        m1.wait_for_available(name, replicas).await;
    }
    let waiting = [
        app("huge", (1, 7), &by_capacity, &class("high")),
        app("polite", (1, 2), &by_capacity, &class("polite")),
        app("denied", (1, 2), &by_capacity, &class("top")),
    ];
    assert_contains(
        &hub.apply(&waiting.join("\n---\n")).await,
        "does not allow this PriorityClass",
    );
    hub.wait_for_text(
        &binding("huge-deployment"),
        "a replica requests 7, and the largest free amount on a node is 0",
    )
    .await;
    hub.wait_for_text(
        &binding("denied-deployment"),
        "no PlacementRestriction gives PriorityClass top",
    )
    .await;
    hub.wait_for_condition(&binding("polite-deployment"), "Scheduled", "False")
        .await;
    hub.assert_stays(&binding("copy-deployment"), "/spec/clusters/0/name", "m1")
        .await;
    hub.run("delete deployment huge polite denied").await;

    hub.apply(&policy("urgent", &by_capacity, &class("high")))
        .await;
    let urgent = workload("Deployment", "urgent", "replicas: 1", &pod(2));
    let warnings = hub
        .run_with("apply --validate=false --dry-run=server -f -", &urgent)
        .await;
    assert_contains(
        &warnings,
        "/copy would be preempted, and 1 replica(s) would wait",
    );
    assert!(
        !warnings.contains("/many") && !warnings.contains("/classy"),
        "{warnings}"
    );
    hub.apply(&urgent).await;
    m1.wait_for_available("urgent", 1).await;
    hub.wait_for_text(
        &binding("copy-deployment"),
        "The workload was preempted by Deployment urgent in m1",
    )
    .await;
    m1.assert_stays("apps/v1/deployments/copy", "/spec", Value::Null)
        .await;
    for (name, replicas) in [("many", 2), ("classy", 1)] {
        assert_eq!(
            m1.field(
                &format!("apps/v1/deployments/{name}"),
                "/status/availableReplicas"
            )
            .await,
            replicas
        );
    }

    hub.run("delete deployment urgent").await;
    m1.wait_for_available("copy", 1).await;
    hub.wait_for_condition(&binding("copy-deployment"), "Scheduled", "True")
        .await;
    set_gpus(&fleet, 0, 0, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_pods_preempt_although_their_application_failover_is_on_hold() {
    let fleet = start().await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    set_gpus(&fleet, 0, 1, Some(2)).await;
    hub.apply(&app("copy", (1, 2), IN_M1, "")).await;
    m1.wait_for_available("copy", 1).await;
    let urgent = |name: &str| {
        let failover = "failover: {application: {decisionConditions: {tolerationSeconds: 1}}}";
        let spec = format!("propagateDeps: true, {failover}, {}", class(name));
        app("urgent", (1, 2), IN_M1, &spec)
    };
    hub.apply(&urgent("polite")).await;
    hub.wait_for_text(&binding("urgent-deployment"), "is on hold")
        .await;
    hub.apply(&urgent("high")).await;
    m1.wait_for_available("urgent", 1).await;
    set_gpus(&fleet, 0, 1, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_evicted_beyond_a_quota_or_again_in_vain() {
    let fleet = start().await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    set_gpus(&fleet, 0, 2, Some(2)).await;
    let by_capacity = format!("{IN_M1}, {DYNAMIC}");
    let job = format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: part}}, spec: {{parallelism: 2, completions: 2,
          template: {{spec: {{restartPolicy: Never, {}}}}}}}}}",
        pod(1)
    );
    hub.apply(&[policy("part", &by_capacity, ""), job].join("\n---\n"))
        .await;
    let first = m1
        .wait_until("batch/v1/jobs/part", "it runs", |job| {
            job["status"]["ready"] == 2
        })
        .await;

    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {name: q}, spec: {overall: {pods: 2}}}").await;
    // No node has that name, which the estimate does not know.
    let lost = format!("nodeSelector: {{kubernetes.io/hostname: none}}, {}", pod(1));
    hub.apply(
        &[
            policy("lost", &by_capacity, &class("high")),
            workload("Deployment", "lost", "replicas: 1", &lost),
        ]
        .join("\n---\n"),
    )
    .await;
    hub.wait_for_condition(&binding("lost-deployment"), "Scheduled", "False")
        .await;
    m1.assert_stays(
        "batch/v1/jobs/part",
        "/metadata/uid",
        first["metadata"]["uid"].clone(),
    )
    .await;

    hub.run("delete federatedresourcequota q").await;
    let is_new = |job: &Value| {
        job["metadata"]["uid"] != first["metadata"]["uid"] && job["status"]["ready"] == 2
    };
    let second = m1
        .wait_until("batch/v1/jobs/part", "it runs again", is_new)
        .await;
    for _ in 0..3 {
        m1.assert_stays(
            "batch/v1/jobs/part",
            "/metadata/uid",
            second["metadata"]["uid"].clone(),
        )
        .await;
    }
    set_gpus(&fleet, 0, 2, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rate_limit_does_not_return_capacity_to_the_victim_of_a_drain() {
    let fleet = start_with("--failover-interval=10m").await;
    let (hub, m2) = (&fleet.hub, &fleet.m[1]);
    for (member, name, spec) in [(0, "boss", class("high")), (1, "low", String::new())] {
        set_gpus(&fleet, member, 0, Some(1)).await;
        hub.apply(&app(name, (1, 1), DYNAMIC, &spec)).await;
        fleet.m[member].wait_for_available(name, 1).await;
    }
    let drain = json!({"key": "cluster.evenkeel.io/drain", "effect": "NoExecute"});
    hub.patch(
        "/cluster.karmada.io/v1alpha1/clusters/m1",
        json!({"spec": {"taints": [drain]}}),
    )
    .await;
    m2.wait_for_available("boss", 1).await;
    for member in 0..2 {
        set_gpus(&fleet, member, 0, None).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_victim_moves_before_a_job_takes_its_nodes_as_a_whole() {
    let fleet = start().await;
    let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
        unreachable!()
    };
    set_gpus(&fleet, 0, 1, Some(4)).await;
    hub.apply(&app("batch", (3, 1), DYNAMIC, "")).await;
    m1.wait_for_available("batch", 3).await;
    set_gpus(&fleet, 1, 1, Some(2)).await;

    let job = format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: train}}, spec: {{parallelism: 4, completions: 4,
          template: {{spec: {{restartPolicy: Never, {}}}}}}}}}",
        pod(1)
    );
    hub.apply(&[policy("train", IN_M1, &class("high")), job].join("\n---\n"))
        .await;
    m1.wait_for_object("batch/v1/jobs/train").await;
    assert_eq!(m1.get("apps/v1/deployments/batch").await, Value::Null);
    assert_eq!(
        m2.field("apps/v1/deployments/batch", "/status/availableReplicas")
            .await,
        2
    );
    m1.wait_for_value("batch/v1/jobs/train", "/status/ready", 4)
        .await;
    hub.wait_for_event("Deployment", "Evicting", "preempted by Job train")
        .await;
    assert_contains(
        &hub.wait_for_condition(&binding("batch-deployment"), "Scheduled", "False")
            .await,
        "1 more do not fit",
    );
    for member in 0..2 {
        set_gpus(&fleet, member, 1, None).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_evicted_for_a_suspended_preemptor_or_from_a_victim_that_cannot_be_scheduled() {
    const VICTIM: &str = "apps/v1/deployments/victim";
    let fleet = start().await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    set_gpus(&fleet, 0, 0, Some(2)).await;
    let placement = format!("{IN_M1}, {DYNAMIC}");
    hub.apply(&app("victim", (1, 2), &placement, &class("low")))
        .await;
    hub.wait_for_value(VICTIM, "/status/availableReplicas", 1)
        .await;
    let stays = async || {
        for _ in 0..3 {
            m1.assert_stays(VICTIM, "/metadata/name", "victim").await;
        }
    };

    let suspended = format!("{}, suspension: {{dispatching: true}}", class("high"));
    hub.apply(&app("urgent", (1, 2), &placement, &suspended))
        .await;
    stays().await;
    hub.run("delete priorityclass low").await;
    (hub.wait_for_text(&binding("victim-deployment"), "AwaitingPriorityClass")).await;
    hub.apply(&app("urgent", (1, 2), &placement, &class("high")))
        .await;
    stays().await;
    hub.run("create priorityclass low --value=10").await;
    m1.wait_for_deletion(VICTIM).await;
    set_gpus(&fleet, 0, 0, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_victim_whose_replacement_cannot_come_leaves_after_the_timeout() {
    const VICTIM: &str = "apps/v1/deployments/victim";
    let fleet = start_with("--graceful-eviction-timeout=5s").await;
    let hub = &fleet.hub;
    set_gpus(&fleet, 0, 0, Some(2)).await;
    let blocked = "failover: {cluster: {purgeMode: Directly}}, suspension: {dispatchingOnClusters: {clusterNames: [m2]}}";
    hub.apply(&app("victim", (1, 2), DYNAMIC, blocked)).await;
    hub.wait_for_value(VICTIM, "/status/availableReplicas", 1)
        .await;
    set_gpus(&fleet, 1, 0, Some(2)).await;

    let placement = format!("{IN_M1}, {DYNAMIC}");
    hub.apply(&app("urgent", (1, 2), &placement, &class("high")))
        .await;
    fleet.m[0].wait_for_deletion(VICTIM).await;
    for member in 0..2 {
        set_gpus(&fleet, member, 0, None).await;
    }
}
