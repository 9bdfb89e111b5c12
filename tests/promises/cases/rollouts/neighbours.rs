//! The cost of rollouts that share a changed dependency. The tests compare counts, so that they need no clock.

use std::time::Duration;

use evenkeel_tests::fleet::metrics;

use super::*;

/// Returns the plans so far, once those that are due have been made.
async fn count_plans(fleet: &Fleet) -> f64 {
    tokio::time::sleep(Duration::from_secs(15)).await;
    let request = http::Request::get("/metrics").body(Vec::new()).unwrap();
    let text = fleet.hub.objects.0.request_text(request).await.unwrap();
    metrics::sum(&text, "evenkeel_propagation_turns_total").unwrap()
}

/// Gives a workload a strategy of its own.
async fn apply_strategy(fleet: &Fleet, name: &str, canary: &str) {
    let strategy = strategy(canary, "", "").replace("name: staged", &format!("name: {name}"));
    fleet.hub.apply(&strategy).await;
}

/// Adds a Deployment that reads the ConfigMap.
async fn add_reader(fleet: &Fleet, name: &str) {
    let pod = "containers: [{name: app, image: app, envFrom: [{configMapRef: {name: shared}}]}]";
    let policy = format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: PropagationPolicy, metadata: {{name: {name}}}, spec: {{
          resourceSelectors: [{{apiVersion: apps/v1, kind: Deployment, name: {name}}}], placement: {{}},
          propagateDeps: true, rolloutStrategyName: {name}}}}}"
    );
    apply_strategy(fleet, name, "").await;
    fleet.hub.apply(&policy).await;
    let deployment = workload("Deployment", name, "replicas: 1", pod);
    fleet.hub.apply(&deployment).await;
}

async fn wait_for_all(fleet: &Fleet, names: &[String], text: &str) {
    for name in names {
        let rollout = ROLLOUT.replace("web", name);
        fleet.hub.wait_for_text(&rollout, text).await;
    }
}

/// Returns the plans that follow when a rollout passes its stages, while others have passed theirs and one has not.
fn plans_for_passing_beside(waiting: usize) -> f64 {
    const PASSED: &str = "has passed all stages, and waits";
    let names: Vec<_> = (0..waiting + 2).map(|n| format!("reader-{n}")).collect();
    let mut plans = 0.0;
    case(1, &[], async |fleet| {
        fleet.hub.label(M1, "ring", "canary").await;
        fleet.hub.apply(&config_map("shared", 1)).await;
        for name in &names {
            add_reader(&fleet, name).await;
        }
        wait_for_all(&fleet, &names, r#""stableRevision":1"#).await;
        for name in &names[waiting..] {
            apply_strategy(&fleet, name, "soak: 1h").await;
        }
        fleet.hub.apply(&config_map("shared", 2)).await;
        wait_for_all(&fleet, &names[..waiting], PASSED).await;

        let before = count_plans(&fleet).await;
        apply_strategy(&fleet, &names[waiting], "").await;
        wait_for_all(&fleet, &names[..=waiting], PASSED).await;
        plans = count_plans(&fleet).await - before;

        apply_strategy(&fleet, &names[waiting + 1], "").await;
        wait_for_all(&fleet, &names, r#""stableRevision":2"#).await;
    });
    plans
}

#[test]
fn a_rollout_that_passes_its_stages_plans_only_those_that_have_waited_for_it() {
    let few = plans_for_passing_beside(1);
    let many = plans_for_passing_beside(6);
    assert!(many < few + 5.0, "{few} plans beside 1, {many} beside 6");
}
