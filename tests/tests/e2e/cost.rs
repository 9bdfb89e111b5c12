//! The costs of delivery that do not depend on the machine's speed.

use std::{ops::Range, time::Duration};

use evenkeel_tests::harness::{Agent, ControlPlane, Target, Timings, eventually};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_mins(3);

async fn create(
    control_plane: &ControlPlane,
    path: &str,
    objects: impl IntoIterator<Item = Value>,
) {
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    for object in objects {
        let response = connection.post(path, &object).await.unwrap();
        assert!(response.code.is_success(), "{}", response.text());
    }
}

/// Creates Deployments, and waits until they and all earlier ones are healthy in the member.
async fn deliver(control_plane: &ControlPlane, numbers: Range<usize>) {
    let deployments = numbers.clone().map(|number| {
        let name = format!("web-{number}");
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {
            "replicas": 0, "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "web", "image": "web:1"}]}}}})
    });
    create(
        control_plane,
        "/apis/apps/v1/namespaces/default/deployments",
        deployments,
    )
    .await;
    eventually("all Deployments are healthy", TIMEOUT, async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let list = control_plane
            .object("/apis/work.karmada.io/v1alpha2/resourcebindings")
            .await?;
        let bindings = list["items"].as_array().unwrap().iter();
        let healthy = bindings
            .filter(|binding| binding["status"]["aggregatedStatus"][0]["health"] == "Healthy")
            .count();
        (healthy == numbers.end)
            .then_some(())
            .ok_or(format!("{healthy} are healthy"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_writes_and_the_agents_memory_for_a_deployment_are_bounded() {
    const MEASURED: usize = 400;
    let control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    let member = Target::simulated("north", "eu-west-1").await;
    let mut agent = Agent::join(&control_plane, &member);
    control_plane
        .wait_for_ready_status("north", "True", TIMEOUT)
        .await;
    let policy = json!({"apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": "all"},
        "spec": {"resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment"}], "placement": {}}});
    create(
        &control_plane,
        "/apis/policy.karmada.io/v1alpha1/namespaces/default/propagationpolicies",
        [policy],
    )
    .await;
    // The first Works also fill buffers and load the program's pages.
    deliver(&control_plane, 0..100).await;

    let mut read = async || {
        (
            agent.process().resident() as f64,
            control_plane.metric("evenkeel_store_writes_total").await,
        )
    };
    let before = read().await;
    deliver(&control_plane, 100..100 + MEASURED).await;
    let after = read().await;
    let [bytes, writes] =
        [after.0 - before.0, after.1 - before.1].map(|total| total / MEASURED as f64);
    println!("{bytes:.0} bytes in the agent and {writes:.1} writes for each Deployment");
    // The margin covers what the allocator keeps in a run as short as this one.
    assert!(
        bytes < 12_000.0,
        "the agent grew by {bytes:.0} bytes for each Work"
    );
    // A slow machine joins fewer changes of the status into one write.
    assert!(writes < 25.0, "each Deployment took {writes:.1} writes");
}
