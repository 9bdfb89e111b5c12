//! The loss of a cluster also moves workloads that have no Work in it.

use evenkeel_tests::harness::eventually;
use serde_json::{Value, json};

use super::{FAILOVER, WireFleet, deployment, dynamic, shares};
use crate::e2e::{
    ARRIVES,
    operations::{assert_has, remote},
    placement::policy,
};

const BINDING: &str = "work.karmada.io/v1alpha2/resourcebindings/web-deployment";

/// Returns the simulated loss of `c2`, once the scheduler has seen the binding that it wrote.
async fn loss(fleet: &WireFleet) -> Value {
    eventually("the loss has an effect", ARRIVES, async || {
        let status = (fleet.simulate(json!({"without": {"clusters": ["c2"]}}))).await;
        if status["workloads"].is_array() {
            Ok(status)
        } else {
            Err(status)
        }
    })
    .await
}

/// Checks that the loss of `c2` is predicted to give the workload some shares, and that it then gets them.
async fn assert_loss_gives(fleet: &WireFleet, expected: &[(&str, i64)]) {
    let expected = (expected.iter())
        .map(|(name, replicas)| ((*name).to_owned(), *replicas))
        .collect();
    let status = loss(fleet).await;
    let predicted = shares(&status["workloads"][0]["after"]);
    assert_eq!(predicted, expected, "{status}");

    fleet.agents[2].abort();
    eventually("the workload has moved", ARRIVES, async || {
        let real = shares(&fleet.hub.field(BINDING, "/spec/clusters").await);
        (real == expected).then_some(()).ok_or(format!("{real:?}"))
    })
    .await;
}

/// Starts a fleet in which the full `c2` holds back a workload that is spread over some clusters.
async fn with_held_spread(clusters: &[&str]) -> WireFleet {
    let fleet = WireFleet::start(3, FAILOVER).await;
    let full = json!({"apiVersion": "topology.evenkeel.io/v1alpha1", "kind": "ClusterTopology", "metadata": {"name": "c2"},
        "spec": {"cells": [{"name": "all", "nodes": 1, "ready": 1, "allocatable": {"cpu": "100m", "pods": "10"}}]}});
    let spread = json!({"clusterAffinity": {"clusterNames": clusters}, "topologySpreadConstraints": [
        {"maxSkew": 1, "topologyKey": "topology.evenkeel.io/cluster", "whenUnsatisfiable": "DoNotSchedule"}]});
    let objects = [deployment("web", 6, "1"), policy("web", &spread)];
    fleet.put(&[full]).await;
    eventually("c2 is known to be full", ARRIVES, async || {
        let status = fleet.simulate(json!({"apply": objects})).await;
        (status["workloads"][0]["reason"] == "Unschedulable")
            .then_some(())
            .ok_or(status)
    })
    .await;
    fleet.put(&objects).await;
    fleet.hub.wait_for_text(BINDING, "Unschedulable").await;
    fleet
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_that_takes_nothing_from_a_waiting_workload_is_survived() {
    let fleet = with_held_spread(&["c2"]).await;
    let status = loss(&fleet).await;
    assert!(
        status["workloads"][0]["unplacedReplicas"].as_i64() > Some(0),
        "{status}"
    );

    let printed = remote(&fleet.control_plane, "survivability --lose cluster").await;
    let printed = printed.unwrap_or_else(|error| error);
    let words = printed.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_has(&words, &["cluster c2 yes"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_cluster_stops_holding_a_topology_spread_when_it_is_lost() {
    let fleet = with_held_spread(&["c0", "c1", "c2"]).await;
    assert_loss_gives(&fleet, &[("c0", 3), ("c1", 3)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_that_waits_for_a_purge_leaves_a_lost_cluster_that_it_has_not_reached() {
    let fleet = WireFleet::start(3, FAILOVER).await;
    let preferring = |clusters: &[&str]| -> Value {
        let terms: Vec<_> = (clusters.iter())
            .map(|cluster| json!({"affinityName": cluster, "clusterNames": [cluster]}))
            .collect();
        let placement = json!({"clusterAffinities": terms, "replicaScheduling": dynamic()});
        let mut policy = policy("web", &placement);
        policy["spec"]["failover"] = json!({"cluster": {"purgeMode": "Directly"}});
        policy
    };
    (fleet.put(&[deployment("web", 2, "1"), preferring(&["c0"])])).await;
    fleet.wait_for_placements(1).await;
    // The agent of c0 never confirms the deletion, so c2 gets no Work.
    fleet.put(&[preferring(&["c2", "c1"])]).await;
    (fleet.hub)
        .wait_for_value(BINDING, "/spec/clusters/0/name", "c2")
        .await;
    let works = "/work.karmada.io/v1alpha1/namespaces/karmada-es-c2/works";
    assert_eq!(fleet.hub.field(works, "/items").await, json!([]));

    assert_loss_gives(&fleet, &[("c1", 2)]).await;
}
