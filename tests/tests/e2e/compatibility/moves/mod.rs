//! This build opens a store that release 0.3.0 wrote in the middle of each kind of move, of a rollout, a preemption, an autoscaling
//! decision and a FleetUpgrade. [`record`] brings that state about. It uses no kubectl, which would ignore the recorded time.
//! In `./tests/run.sh upgrade`, that release and this build take turns as leader, on etcd, whose format they share.

mod record;

use std::{path::Path, time::Duration};

use evenkeel_tests::harness::{
    ControlPlane, Timings, etcd::Etcd, eventually, process::program, throughout,
};
use serde_json::{Value, json};

use super::{
    Release,
    fixture::{Fixture, copy_folder, start_etcd_after},
};
use crate::e2e::{
    ARRIVES, JOINS,
    delivery::fixture::{ApiServer, SETTLE_TIMEOUT, binding, condition},
    replicas::wait_for_leadership,
};

const PROGRAM: &str = "evenkeel-control-plane";
const ARCHIVE: &str = "moves.tar.gz";
const NAMESPACE: &str = "shop";
/// The clusters whose agents run. The pods of `target` start only when the test says so.
const CLUSTERS: [&str; 4] = ["source", "target", "other", "upgraded"];
const FLAGS: [&str; 5] = [
    "--failover",
    "--failover-interval=10ms",
    "--preemption",
    "--rebalance-after=2s",
    "--horizontal-pod-autoscaler-sync-period=1s",
];
const TIMINGS: Timings = Timings {
    monitor_grace: Duration::from_secs(8),
    ..Timings::SHORT
};

const STRATEGY: &str = "/rollout.evenkeel.io/v1alpha1/rolloutstrategies/staged";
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

#[tokio::test(flavor = "multi_thread")]
async fn what_0_3_began_waits_as_before_and_then_ends() {
    let test = "what_0_3_began_waits_as_before_and_then_ends";
    let Some(fixture) = Fixture::at_recorded_time(Release::V0_3, ARCHIVE, module_path!(), test)
    else {
        return;
    };
    let (mut targets, mut members) = (Vec::new(), Vec::new());
    for cluster in CLUSTERS {
        let target = fixture.start_member(cluster, cluster == "target").await;
        members.push(ApiServer::for_member(&target, NAMESPACE));
        targets.push(target);
    }
    report_load(&members[0], 2).await;
    let mut control_plane = ControlPlane::start_with(TIMINGS, &FLAGS).await;
    control_plane.kill();
    std::fs::remove_dir_all(control_plane.data_dir()).unwrap();
    copy_folder(&fixture.path("data"), &control_plane.data_dir());
    control_plane.restart().await;
    let hub = ApiServer::for_control_plane(&control_plane, NAMESPACE).await;
    let agents = targets
        .iter()
        .map(|target| fixture.start_agent(&control_plane, target));
    let agents: Vec<_> = agents.collect();
    for agent in &agents {
        agent.wait_for_readyz(200, JOINS).await;
    }

    // Health reports are acted on one grace period after the start.
    let recorded = CLUSTERS.map(|cluster| summary(fixture.members[cluster].values()));
    let span = TIMINGS.monitor_grace + Duration::from_secs(4);
    let assert_waits = async || {
        throughout("no member changes", span, async || {
            have(&members, &recorded).await
        })
        .await;
    };
    assert_waits().await;
    let previous = std::env::var_os("EVENKEEL_PREVIOUS_BIN_DIR")
        .map(|folder| Path::new(&folder).join(PROGRAM));
    let _etcd = if let Some(previous) = &previous {
        let etcd = move_to_etcd(&mut control_plane).await;
        for leader in [previous, &program(PROGRAM)] {
            lead_as(&mut control_plane, leader).await;
            assert_waits().await;
        }
        Some(etcd)
    } else {
        None
    };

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
    if let Some(previous) = &previous {
        lead_as(&mut control_plane, previous).await;
        tokio::time::sleep(span).await;
        lead_as(&mut control_plane, &program(PROGRAM)).await;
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
        have(&members, &OUTCOME).await
    })
    .await;
    hub.wait_for_value(UPGRADE, "/status/phase", "Succeeded")
        .await;
    hub.wait_for_value(ROLLOUT, "/status/phase", "Succeeded")
        .await;
    hub.wait_for_value(
        &binding("failed-over-deployment"),
        "/spec/gracefulEvictionTasks",
        Value::Null,
    )
    .await;
    hub.wait_for_text(
        &binding("victim-deployment"),
        "preempted by Deployment urgent",
    )
    .await;
    for (cluster, member) in CLUSTERS.into_iter().zip(&members).take(3) {
        for deployment in items(&member.get("apps/v1/deployments").await) {
            let name = deployment["metadata"]["name"].as_str().unwrap();
            if let Some(before) =
                fixture.members[cluster].get(&member.path(&format!("apps/v1/deployments/{name}")))
            {
                let uids = [before, deployment].map(|one| &one["metadata"]["uid"]);
                assert_eq!(uids[0], uids[1], "{name} was created again in {cluster}");
            }
        }
    }
}

async fn move_to_etcd(control_plane: &mut ControlPlane) -> Etcd {
    let list = control_plane.object("/api/v1/namespaces").await.unwrap();
    let revision = list["metadata"]["resourceVersion"].as_str().unwrap();
    control_plane.process().terminate(ARRIVES).await;
    let etcd = start_etcd_after(revision.parse().unwrap()).await;
    control_plane.command(&["migrate", "to-etcd", &etcd.flag()]);
    control_plane.restart_with(&etcd.flag()).await;
    etcd
}

async fn lead_as(control_plane: &mut ControlPlane, program: &Path) {
    control_plane.process().terminate(ARRIVES).await;
    control_plane.restart_as(program);
    control_plane.ready().await;
    wait_for_leadership(control_plane).await;
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}

/// Describes the Deployments among some objects as `NAME=REPLICAS×IMAGE`.
fn summary<'a>(objects: impl Iterator<Item = &'a Value>) -> String {
    let deployments = objects.filter(|object| object["spec"]["strategy"].is_object());
    let describe = |deployment: &Value| {
        let (name, spec) = (&deployment["metadata"]["name"], &deployment["spec"]);
        let image = &spec["template"]["spec"]["containers"][0]["image"];
        format!("{name}={}×{image}", spec["replicas"]).replace('"', "")
    };
    deployments.map(describe).collect::<Vec<_>>().join(" ")
}

/// Checks that each member has exactly the Deployments of its summary.
async fn have(members: &[ApiServer], summaries: &[impl AsRef<str>]) -> Result<(), String> {
    for ((cluster, member), expected) in CLUSTERS.into_iter().zip(members).zip(summaries) {
        let found = summary(items(&member.get("apps/v1/deployments").await));
        if found != expected.as_ref() {
            return Err(format!(
                "{cluster} has {found:?}, and not {:?}",
                expected.as_ref()
            ));
        }
    }
    Ok(())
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
