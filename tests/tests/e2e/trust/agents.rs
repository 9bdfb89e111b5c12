//! An agent is trusted for its own status only.

use evenkeel_tests::{harness::eventually, wire::Endpoint};
use serde_json::{Value, json};

use super::{assert_contains, code, endpoint_of};
use crate::e2e::{
    ARRIVES,
    delivery::fixture::{APP, Fleet, WEB, deployment},
};

const M1: &str = "/cluster.karmada.io/v1alpha1/clusters/m1";
const WORKS: &str = "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-m1/works";

/// Sends a merge patch, and returns the response's text.
async fn patch(endpoint: &Endpoint, path: &str, patch: Value) -> Result<String, String> {
    let response = endpoint
        .connect()
        .await
        .unwrap()
        .patch(path, &patch)
        .await
        .unwrap();
    if response.code.is_success() {
        Ok(response.text())
    } else {
        Err(response.text())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_changes_only_what_is_listed_and_within_bounds() {
    let fleet = Fleet::start(1).await;
    let (hub, agent) = (&fleet.hub, fleet.control_plane.agent_endpoint("m1"));
    let (cluster, before) = (hub.path(M1), hub.field(M1, "/spec").await);
    let claim = json!({"spec": {"region": "eu", "zones": ["eu-1"], "provider": "aws", "apiEndpoint": "https://127.0.0.1:1"}});
    patch(&agent, &cluster, claim).await.unwrap();
    assert_eq!(hub.field(M1, "/spec").await, before);

    let status = format!("{cluster}/status");
    let secret = "/api/v1/namespaces/karmada-cluster/secrets/m1".to_owned();
    let lease = "/apis/coordination.k8s.io/v1/namespaces/karmada-cluster/leases/m1".to_owned();
    let finalizer = json!({"metadata": {"finalizers": ["example.com/stay"]}});
    let allocatable =
        |pods: &str| json!({"status": {"resourceSummary": {"allocatable": {"pods": pods}}}});
    hub.run("-n karmada-cluster create secret generic m1 --dry-run=none")
        .await;
    for (path, change, expected) in [
        (
            &cluster,
            json!({"spec": {"secretRef": {"namespace": "default", "name": "db"}}}),
            "spec.secretRef",
        ),
        (
            &cluster,
            json!({"spec": {"proxyURL": "http://127.0.0.1:1"}}),
            "spec.proxyURL",
        ),
        (
            &cluster,
            json!({"metadata": {"labels": {"tier": "gold"}}}),
            "metadata.labels",
        ),
        (
            &cluster,
            json!({"metadata": {"annotations": {"note": "x"}}}),
            "metadata.annotations",
        ),
        (&cluster, finalizer.clone(), "metadata.finalizers"),
        (&secret, finalizer.clone(), "finalizers"),
        (&lease, finalizer, "finalizers"),
        (&status, allocatable("9e18"), "allocatable[pods]"),
        (&status, allocatable("-1"), "allocatable[pods]"),
        (
            &status,
            json!({"status": {"nodeSummary": {"totalNum": 1, "readyNum": 2}}}),
            "readyNum",
        ),
    ] {
        assert_contains(&patch(&agent, path, change).await.unwrap_err(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_clusters_nonsense_does_not_freeze_the_aggregated_status() {
    let mut fleet = Fleet::start(2).await;
    fleet.hub.apply(&deployment("replicas: 1", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", "statusAggregation: Sum")
        .await;
    fleet
        .hub
        .wait_for_value(WEB, "/status/readyReplicas", 2)
        .await;
    fleet.agents[0].kill();
    let works = fleet.control_plane.object(WORKS).await.unwrap();
    let mut works = works["items"].as_array().unwrap().iter();
    let work = works
        .find(|work| work["spec"]["workload"]["manifests"][0]["kind"] == "Deployment")
        .unwrap();
    let mut reports = work["status"]["manifestStatuses"].clone();
    for (field, count) in [
        ("readyReplicas", 7),
        ("updatedReplicas", -3),
        ("availableReplicas", 1_i64 << 40),
    ] {
        reports[0]["status"][field] = count.into();
    }
    let path = format!(
        "{WORKS}/{}/status",
        work["metadata"]["name"].as_str().unwrap()
    );
    patch(
        &fleet.control_plane.agent_endpoint("m1"),
        &path,
        json!({"status": {"manifestStatuses": reports}}),
    )
    .await
    .unwrap();
    fleet
        .hub
        .wait_for_value(WEB, "/status/updatedReplicas", 1)
        .await;
    assert_eq!(fleet.hub.field(WEB, "/status/readyReplicas").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_revokes_an_agent_that_stays_ready_and_does_not_clean_up() {
    let mut fleet = Fleet::with_flags(1, &["--cluster-removal-timeout=2s"]).await;
    fleet.hub.run("create configmap kept").await;
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    fleet.m[0].wait_for_object("v1/configmaps/kept").await;
    let agent = endpoint_of(&fleet.control_plane, &fleet.agents[0].identity());
    fleet.agents[0].kill();
    fleet.hub.run("delete cluster m1 --wait=false").await;
    eventually("the agent is locked out", ARRIVES, async || {
        let heartbeat =
            json!({"spec": {"renewTime": format!("{:.6}", evenkeel_tests::clock::now())}});
        drop(
            patch(
                &agent,
                "/apis/coordination.k8s.io/v1/namespaces/karmada-cluster/leases/m1",
                heartbeat,
            )
            .await,
        );
        (code(&agent, WORKS).await != 200)
            .then_some(())
            .ok_or("it reads its Works")
    })
    .await;
    fleet.hub.wait_for_deletion(M1).await;
    fleet
        .hub
        .wait_for_event("Cluster", "RemovalTimedOut", "may remain in the member")
        .await;
}
