//! Workloads of different priorities compete for capacity.

use evenkeel_tests::harness::eventually;
use serde_json::{Value, json};

use super::{
    DYNAMIC,
    gpus::{IN_M1, app, class, pod, set_gpus, start},
    policy,
};
use crate::e2e::{
    ARRIVES,
    delivery::fixture::{binding, workload},
    operations::remote,
    trust::assert_contains,
};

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
async fn a_replica_that_has_lost_its_node_preempts_although_no_victim_can_help_its_update() {
    let fleet = start().await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    for member in 0..2 {
        set_gpus(&fleet, member, 0, Some(1)).await;
    }
    let urgent = app(
        "urgent",
        (1, 1),
        "clusterAffinity: {clusterNames: [m1, m2]}",
        &class("high"),
    );
    hub.apply(&urgent).await;
    for member in &fleet.m {
        member.wait_for_available("urgent", 1).await;
    }
    set_gpus(&fleet, 0, 1, Some(1)).await;
    hub.apply(&app("copy", (1, 1), IN_M1, "")).await;
    m1.wait_for_available("copy", 1).await;

    // The extra pod of the update finds no node in either cluster, and m2 has no victim.
    // m2 is updated first, because the planner knows of its pending pod only from its report.
    for (cluster, pending) in [("m2", "m2"), ("m1", "m1 and m2")] {
        let update = format!(
            "{{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {{name: {cluster}}}, spec: {{
              resourceSelectors: [{{apiVersion: apps/v1, kind: Deployment, name: urgent}}], overrideRules: [{{targetCluster: {{clusterNames: [{cluster}]}},
              overriders: {{plaintext: [{{operator: replace, path: /spec/template/spec/containers/0/image, value: 'endless:2'}}]}}}}]}}}}"
        );
        hub.apply(&update).await;
        let pending = format!("In {pending}, pods are Unschedulable");
        (hub.wait_for_text(&binding("urgent-deployment"), &pending)).await;
    }
    m1.assert_stays(
        "apps/v1/deployments/copy",
        "/status/availableReplicas",
        json!(1),
    )
    .await;

    set_gpus(&fleet, 0, 0, Some(0)).await;
    m1.run("delete pods -l app=urgent --wait=false").await;
    hub.wait_for_text(
        &binding("copy-deployment"),
        "preempted by Deployment urgent",
    )
    .await;
    m1.wait_for_available("urgent", 1).await;
    for (member, node) in [(0, 0), (0, 1), (1, 0)] {
        set_gpus(&fleet, member, node, None).await;
    }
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
async fn the_dry_run_of_a_drain_names_the_victims() {
    let fleet = start().await;
    let hub = &fleet.hub;
    for member in 0..2 {
        set_gpus(&fleet, member, 0, Some(2)).await;
    }
    let preferring = format!(
        "clusterAffinities: [{{affinityName: a, clusterNames: [m1]}}, {{affinityName: b, clusterNames: [m2]}}], {DYNAMIC}"
    );
    hub.apply(&app("web", (1, 2), &preferring, &class("high")))
        .await;
    hub.apply(&app("batch", (1, 2), &IN_M1.replace("m1", "m2"), ""))
        .await;
    fleet.m[0].wait_for_available("web", 1).await;
    fleet.m[1].wait_for_available("batch", 1).await;
    eventually("the victim is named", ARRIVES, async || {
        let plan = remote(&fleet.control_plane, "drain m1 --dry-run").await?;
        if plan.contains("/batch: would be preempted") {
            Ok(())
        } else {
            Err(plan)
        }
    })
    .await;
    for member in 0..2 {
        set_gpus(&fleet, member, 0, None).await;
    }
}
