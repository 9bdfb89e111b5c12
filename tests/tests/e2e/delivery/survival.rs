//! What simulations say about replacements that would not start.

use serde_json::{Value, json};

use super::fixture::{APP, Fleet, ONE_CLUSTER, WEB, binding, deployment, policy};
use crate::e2e::operations::remote;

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

/// Returns the part of a simulation that edits the policy.
fn edit(clusters: &str, placement: &str, spec: &str) -> String {
    let edited = policy(
        "PropagationPolicy",
        "p",
        DEPLOYMENT,
        clusters,
        placement,
        spec,
    )
    .replace("{name: p}", "{name: p, namespace: $NS}");
    format!("apply: [{edited}]")
}

/// Gives the Deployment an override in `m2`.
async fn override_in_m2(fleet: &Fleet, operation: &str) {
    fleet.hub.apply(&format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {{name: o}}, spec: {{
          overrideRules: [{{targetCluster: {{clusterNames: [m2]}}, overriders: {{plaintext: [{{{operation}}}]}}}}]}}}}"
    ))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_that_waits_for_fencing_does_not_survive_the_loss_of_its_cluster() {
    let fleet = start().await;
    for (fencing, unplaced) in [("Timeout", 0), ("Required", 2)] {
        let failover =
            format!("failover: {{cluster: {{purgeMode: Directly, fencing: {fencing}}}}}");
        let edited = edit("m1, m2", ONE_CLUSTER, &failover);
        let effect = simulate(&fleet, &format!("{edited}, without: {{clusters: [m1]}}")).await;
        assert_eq!(effect["unplacedReplicas"], unplaced, "{effect}");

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
    let effect = simulate(&fleet, &edit("m2", "", SUSPENDED)).await;
    assert_eq!(effect["reason"], "ReplacementBlocked", "{effect}");

    fleet
        .apply_policy(DEPLOYMENT, "m1, m2", "", SUSPENDED)
        .await;
    let state = binding("web-deployment");
    (fleet.hub.wait_for_text(&state, r#""clusterName":"m2""#)).await;
    let effect = simulate(&fleet, "without: {clusters: [m1]}").await;
    assert_eq!(effect["unplacedReplicas"], 2, "{effect}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_towards_a_cluster_whose_override_fails_is_blocked() {
    let fleet = start().await;
    override_in_m2(&fleet, "operator: remove, path: /spec/absent").await;
    let effect = simulate(&fleet, &edit("m2", "", "")).await;
    assert_eq!(effect["reason"], "ReplacementBlocked", "{effect}");

    fleet.hub.run("label cluster m1 tier=web").await;
    let by_label = policy("PropagationPolicy", "p", DEPLOYMENT, "", "", "");
    let by_label = by_label.replace(
        "clusterNames: []",
        "labelSelector: {matchLabels: {tier: web}}",
    );
    fleet.hub.apply(&by_label).await;
    (fleet.hub.wait_for_text(&binding("web-deployment"), "tier")).await;
    let mut relabelled = Vec::new();
    for (name, tier) in [("m1", "none"), ("m2", "web")] {
        let address = format!("/cluster.karmada.io/v1alpha1/clusters/{name}");
        let mut cluster = fleet.hub.get(&address).await;
        cluster["metadata"] = json!({"name": name, "labels": {"tier": tier}});
        relabelled.push(cluster.to_string());
    }
    let effect = simulate(&fleet, &format!("apply: [{}]", relabelled.join(", "))).await;
    assert_eq!(effect["reason"], "ReplacementBlocked", "{effect}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_that_a_quota_holds_survives_in_a_cluster_with_other_overrides() {
    let fleet = start().await;
    let (hub, state) = (&fleet.hub, binding("web-deployment"));
    override_in_m2(
        &fleet,
        "operator: add, path: /spec/minReadySeconds, value: 1",
    )
    .await;
    (fleet.apply_policy(DEPLOYMENT, "m1, m2", ONE_CLUSTER, "")).await;
    hub.wait_for_text(&state, "maxGroups").await;
    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {name: team}, spec: {overall: {cpu: 50m}}}").await;
    let larger = "containers: [{name: app, image: app, resources: {requests: {cpu: 100m}}}]";
    hub.apply(&deployment("replicas: 2", larger)).await;
    hub.wait_for_text(&state, "QuotaExceeded").await;

    let effect = simulate(&fleet, "without: {clusters: [m1]}").await;
    assert_eq!(
        effect["after"],
        json!([{"name": "m2", "replicas": 2}]),
        "{effect}"
    );
    assert_eq!(effect["unplacedReplicas"], 0, "{effect}");
    remote(&fleet.control_plane, "drain m1").await.unwrap();
    let moved = fleet.m[1].get(WEB).await;
    assert_eq!(moved["spec"]["minReadySeconds"], 1);
    assert_ne!(
        moved["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"],
        "100m"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simulation_says_that_a_replacement_starts_with_the_replicas_of_an_autoscaler() {
    let fleet = start().await;
    let is_mentioned = async || {
        let effect = simulate(&fleet, &edit("m2", "", "")).await;
        effect.to_string().contains("autoscaler")
    };
    assert!(!is_mentioned().await);
    (fleet.m[0].run("autoscale deployment web --min=3 --max=5")).await;
    fleet
        .hub
        .wait_for_text(&binding("web-deployment"), r#""availableReplicas":3"#)
        .await;
    assert!(is_mentioned().await);
}
