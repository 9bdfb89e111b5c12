//! This build opens stores that releases wrote in the middle of each kind of move, of a rollout, a preemption, an autoscaling
//! decision and a FleetUpgrade. [`record`] brings that state about. It uses no kubectl, which would ignore the recorded time.

mod record;

use evenkeel_tests::harness::eventually;
use serde_json::{Value, json};

use super::{
    fixture::{Fixture, Form, Stored, finishes},
    scenario::{
        NAMESPACE, STRATEGY, TIMINGS, assert_nothing_was_created_again, assert_waits, have, items,
        start_agents, start_members,
    },
};
use crate::e2e::delivery::fixture::{ApiServer, SETTLE_TIMEOUT, binding, condition};

const ARCHIVE: &str = "moves.tar.gz";
/// The clusters whose agents run.
const CLUSTERS: [&str; 4] = ["source", "target", "other", "upgraded"];
const FLAGS: [&str; 5] = [
    "--failover",
    "--failover-interval=10ms",
    "--preemption",
    "--rebalance-after=2s",
    "--horizontal-pod-autoscaler-sync-period=1s",
];

const ROLLOUT: &str = "rollout.evenkeel.io/v1alpha1/stagedrollouts/staged-deployment";
const AUTOSCALER: &str = "autoscaling.karmada.io/v1alpha1/federatedhpas/autoscaled";
const UPGRADE: &str = "/hosted.evenkeel.io/v1alpha1/fleetupgrades/next";

/// The Deployments of each of [`CLUSTERS`] when all has ended.
const OUTCOME: [&str; 4] = [
    "autoscaled=2×app kept=1×app spread=1×app staged=1×next urgent=1×app",
    "directly=1×app edited=1×app failed-over=1×app kept=1×app rebalanced=1×app spread=1×app stuck=1×app unhealthy=1×app",
    "staged=1×next",
    "evacuated=1×app",
];

finishes! {
    from_a_plain_directory_of_0_3: V0_3, PLAIN, Directory;
    from_an_encrypted_etcd_of_0_4: V0_4, ENCRYPTED, Etcd;
}

/// These run with `--full`.
mod other_stores {
    use super::*;

    finishes! {
        from_a_plain_directory_of_0_4: V0_4, PLAIN, Directory;
        from_a_plain_backup_of_0_4: V0_4, PLAIN, Backup;
        from_a_plain_etcd_of_0_4: V0_4, PLAIN, Etcd;
        from_an_encrypted_directory_of_0_4: V0_4, ENCRYPTED, Directory;
        from_an_encrypted_backup_of_0_4: V0_4, ENCRYPTED, Backup;
    }
}

async fn finish(fixture: &Fixture, stored: Stored) {
    let (targets, members) = start_members(fixture, &CLUSTERS).await;
    report_load(&members[0], 2).await;
    let (control_plane, _etcd) = fixture.open(stored, TIMINGS, &FLAGS).await;
    let hub = ApiServer::for_control_plane(&control_plane, NAMESPACE).await;
    let _agents = start_agents(fixture, &control_plane, &targets).await;
    assert_waits(fixture, &CLUSTERS, &members).await;

    targets[1]
        .switches()
        .change(|state| state.frozen = false)
        .unwrap();
    for pod in items(&members[0].get("v1/pods").await) {
        if !pod["metadata"]["finalizers"].is_null() {
            let address = format!("v1/pods/{}", pod["metadata"]["name"].as_str().unwrap());
            members[0]
                .patch(&address, json!({"metadata": {"finalizers": null}}))
                .await;
        }
    }
    hub.put(STRATEGY, &crate::e2e::rollouts::strategy("", "", ""))
        .await;
    let window = json!({"spec": {"behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}}}});
    hub.patch(AUTOSCALER, window).await;
    let is_drained = |upgrade: &Value| condition(upgrade, "Ready")["reason"] == "WaitingForOwner";
    hub.wait_until(UPGRADE, "the cluster is drained", is_drained)
        .await;
    assert_eq!(
        members[1]
            .field("apps/v1/deployments/evacuated", "/status/availableReplicas")
            .await,
        1
    );
    let machines = targets[3].member().machines();
    machines.upgrade("v1.37.0").await.unwrap();

    eventually("all has ended", 2 * SETTLE_TIMEOUT, async || {
        have(&CLUSTERS, &members, &OUTCOME).await
    })
    .await;
    hub.wait_for_value(UPGRADE, "/status/phase", "Succeeded")
        .await;
    hub.wait_for_value(ROLLOUT, "/status/phase", "Succeeded")
        .await;
    let failed_over = binding("failed-over-deployment");
    if matches!(stored, (_, Form::Backup)) {
        // A restore pauses each cluster until its agent reports, which that of a dead one never does.
        hub.wait_for_text(
            &failed_over,
            "In dead, it waits for its member to be compared with the restored store",
        )
        .await;
        let dead = "/apis/cluster.karmada.io/v1alpha1/clusters/dead";
        hub.objects.delete(dead, "Background").await.unwrap();
    }
    hub.wait_for_value(&failed_over, "/spec/gracefulEvictionTasks", Value::Null)
        .await;
    hub.wait_for_text(
        &binding("victim-deployment"),
        "preempted by Deployment urgent",
    )
    .await;
    assert_nothing_was_created_again(fixture, &CLUSTERS[..3], &members).await;
}

/// Makes a member report the external metric `loads`. A list of custom resources has the path and the shape of such a metric.
async fn report_load(member: &ApiServer, load: u32) {
    const CRD: &str =
        "/apiextensions.k8s.io/v1/customresourcedefinitions/loads.external.metrics.k8s.io";
    let crd = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
        metadata: {name: loads.external.metrics.k8s.io, annotations: {api-approved.kubernetes.io: unapproved}},
        spec: {group: external.metrics.k8s.io, scope: Namespaced, names: {kind: Load, plural: loads}, versions: [{name: v1beta1,
          served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}";
    member.put(CRD, crd).await;
    member
        .wait_for_object("external.metrics.k8s.io/v1beta1/loads")
        .await;
    let object = format!(
        "{{apiVersion: external.metrics.k8s.io/v1beta1, kind: Load, metadata: {{name: all}}, value: '{load}'}}"
    );
    member
        .put("external.metrics.k8s.io/v1beta1/loads/all", &object)
        .await;
}
