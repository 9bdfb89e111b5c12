//! Records the waits. tests/data/release-0.4.0/README.md lists them.

use std::{fs, path::Path};

use evenkeel_tests::harness::ControlPlane;
use serde_json::json;

use super::{ARCHIVE, ROLLOUT, WAITS, checked, serve_metrics};
use crate::e2e::{
    JOINS,
    compatibility::{
        fixture::copy_folder,
        recording::{self, Recording},
        scenario::{
            NAMESPACE, POLICIES, STRATEGY, create, deployment, only, place, wait_for_available,
        },
    },
    delivery::fixture::{APP, ApiServer, binding},
    rollouts::IMAGE,
};

const NEXT: &str = "containers: [{name: app, image: next}]";
const ENDPOINT: &str = "traffic.evenkeel.io/v1alpha1/globalendpoints/web";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "records a fixture into the folder EVENKEEL_RECORD_INTO"]
async fn record() {
    recording::archive(ARCHIVE, module_path!(), record_into).await;
}

async fn record_into(folder: &Path) {
    let mut recording = Recording::start(&[]).await;
    let hub = ApiServer::for_control_plane(&recording.control_plane, NAMESPACE).await;
    let source = recording.join("source", "eu-west-1").await;
    let other = recording.join("other", "us-east-1").await;
    let target = recording.join("target", "eu-west-1").await;
    recording.join("paused", "eu-west-1").await;
    deploy_all(&hub).await;
    publish(&hub, [&source, &other]).await;
    restore_behind_member(&mut recording.control_plane, &hub, &source).await;

    create(&hub, "checked", "replicas: 1", NEXT).await;
    hub.wait_for_value(ROLLOUT, "/status/checks/0/measurements/0/value", "0")
        .await;
    place(&hub, "database", &only("target"), "").await;
    place(
        &hub,
        "dependent",
        &only("target"),
        "dependsOn: [{name: database}]",
    )
    .await;
    for name in ["database", "dependent"] {
        create(&hub, name, "replicas: 1", APP).await;
    }
    target.wait_for_object(&deployment("database")).await;
    recording.control_plane.command(&["pause", "paused"]);
    tokio::time::sleep(super::TIMINGS.monitor_grace).await;
    create(&hub, "stopped", "replicas: 1", NEXT).await;
    // This comes last, because its TTL runs.
    place(&hub, "web", &only("other"), "").await;
    for (name, text) in WAITS {
        hub.wait_for_text(&binding(&format!("{name}-deployment")), text)
            .await;
    }
    recording.save(folder).await;
}

async fn deploy_all(hub: &ApiServer) {
    hub.put(
        "/v1/namespaces/shop",
        "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}",
    )
    .await;
    hub.patch(
        "/cluster.karmada.io/v1alpha1/clusters/source",
        json!({"metadata": {"labels": {"ring": "canary"}}}),
    )
    .await;
    serve_metrics(hub).await;
    hub.put(STRATEGY, &checked("1h")).await;
    let overrides = "{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: checked}, spec: {
        resourceSelectors: [{apiVersion: apps/v1, kind: Deployment, name: checked}], substitute: true, allImages: true,
        overrideRules: [{overriders: {labelsOverrider: [{operator: add, value: {region: '${cluster.region}'}}]}}]}}";
    hub.put(&format!("{POLICIES}/overridepolicies/checked"), overrides)
        .await;
    for (name, clusters, spec, available) in [
        ("checked", "source, other", "rolloutStrategyName: staged", 2),
        ("web", "source, other", "", 2),
        ("restored", "source", "", 1),
        ("stopped", "paused", "", 1),
    ] {
        place(hub, name, &only(clusters), spec).await;
        create(hub, name, "replicas: 1", APP).await;
        wait_for_available(hub, name, available).await;
    }
    hub.wait_for_value(ROLLOUT, "/status/phase", "Succeeded")
        .await;
}

/// Gives `web` a Service with an address in both members, and a name for that.
async fn publish(hub: &ApiServer, members: [&ApiServer; 2]) {
    let service = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80}]}}";
    let policy = "{apiVersion: policy.karmada.io/v1alpha1, kind: PropagationPolicy, metadata: {name: service}, spec: {
        resourceSelectors: [{apiVersion: v1, kind: Service}], placement: {clusterAffinity: {clusterNames: [source, other]}}}}";
    let endpoint =
        "{apiVersion: traffic.evenkeel.io/v1alpha1, kind: GlobalEndpoint, metadata: {name: web},
        spec: {hostname: shop.example.com, ttl: 90s, source: {kind: Service, name: web}}}";
    hub.put("v1/services/web", service).await;
    hub.put(&format!("{POLICIES}/propagationpolicies/service"), policy)
        .await;
    hub.put(ENDPOINT, endpoint).await;
    for (member, ip) in members.into_iter().zip(["192.0.2.1", "192.0.2.2"]) {
        member.wait_for_object("v1/services/web").await;
        member
            .patch(
                "v1/services/web/status",
                json!({"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}}),
            )
            .await;
    }
    for target in 0..2 {
        hub.wait_for_value(
            ENDPOINT,
            &format!("/status/targets/{target}/state"),
            "Published",
        )
        .await;
    }
}

/// Restores a backup from before an edit that the member has got.
async fn restore_behind_member(
    control_plane: &mut ControlPlane,
    hub: &ApiServer,
    source: &ApiServer,
) {
    let backup = control_plane.folder.path().join("backup");
    control_plane.command(&["backup", "--to", backup.to_str().unwrap()]);
    create(hub, "restored", "replicas: 1", NEXT).await;
    source
        .wait_for_value(&deployment("restored"), IMAGE, "next")
        .await;
    control_plane.process().terminate(JOINS).await;
    let lost = control_plane.folder.path().join("lost");
    fs::rename(control_plane.data_dir(), &lost).unwrap();
    control_plane.command(&["restore", "--from", backup.to_str().unwrap()]);
    copy_folder(&lost.join("pki"), &control_plane.data_dir().join("pki"));
    fs::copy(
        lost.join("admin.kubeconfig"),
        control_plane.admin_kubeconfig(),
    )
    .unwrap();
    control_plane.restart().await;
    hub.wait_for_text(&binding("restored-deployment"), "restored store")
        .await;
    let is_compared = |clusters: &serde_json::Value| {
        !clusters
            .to_string()
            .contains("delivery.evenkeel.io/restored")
    };
    hub.wait_until(
        "/cluster.karmada.io/v1alpha1/clusters",
        "all have reported",
        is_compared,
    )
    .await;
}
