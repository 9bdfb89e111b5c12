//! What simulations say about replacements that would not start.

use serde_json::Value;

use super::fixture::{APP, Fleet, ONE_CLUSTER, WEB, binding, deployment, policy};

const DEPLOYMENT: &str = "apps/v1/Deployment";
const SUSPENDED: &str = "suspension: {dispatchingOnClusters: {clusterNames: [m2]}}";

async fn start() -> Fleet {
    let fleet = Fleet::with_flags(2, &["--failover"]).await;
    fleet.hub.apply(&deployment("replicas: 2", APP)).await;
    fleet.apply_policy(DEPLOYMENT, "m1", "", "").await;
    (fleet
        .hub
        .wait_for_value(WEB, "/status/availableReplicas", 2))
    .await;
    fleet
}

/// Returns the effect of a simulation on the only workload.
async fn simulate(fleet: &Fleet, spec: &str) -> Value {
    let simulation = format!(
        "{{apiVersion: placement.evenkeel.io/v1alpha1, kind: PlacementSimulation, spec: {{{spec}}}}}"
    );
    let printed = fleet.hub.try_with("create -o json -f -", &simulation).await;
    let answer: Value = serde_json::from_str(&printed.stdout).expect(&printed.stderr);
    answer["status"]["workloads"][0].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_that_waits_for_fencing_does_not_survive_the_loss_of_its_cluster() {
    let fleet = start().await;
    for (fencing, unplaced) in [("Timeout", 0), ("Required", 2)] {
        let failover =
            format!("failover: {{cluster: {{purgeMode: Directly, fencing: {fencing}}}}}");
        (fleet.apply_policy(DEPLOYMENT, "m1, m2", ONE_CLUSTER, &failover)).await;
        (fleet
            .hub
            .wait_for_text(&binding("web-deployment"), "Directly"))
        .await;
        let effect = simulate(&fleet, "without: {clusters: [m1]}").await;
        assert_eq!(effect["unplacedReplicas"], unplaced, "{effect}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_was_never_delivered_does_not_survive_for_another() {
    let fleet = start().await;
    let edited = policy("PropagationPolicy", "p", DEPLOYMENT, "m2", "", SUSPENDED)
        .replace("{name: p}", "{name: p, namespace: $NS}");
    let effect = simulate(&fleet, &format!("apply: [{edited}]")).await;
    assert_eq!(effect["reason"], "ReplacementBlocked", "{effect}");

    fleet
        .apply_policy(DEPLOYMENT, "m1, m2", "", SUSPENDED)
        .await;
    let state = binding("web-deployment");
    (fleet.hub.wait_for_text(&state, r#""clusterName":"m2""#)).await;
    let effect = simulate(&fleet, "without: {clusters: [m1]}").await;
    assert_eq!(effect["unplacedReplicas"], 2, "{effect}");
}
