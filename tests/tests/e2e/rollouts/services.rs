//! A Service whose selector changes together with the labels of its pods.

use super::{
    ROLLOUT, approval,
    stages::{STAGED, start, wait_for_rollout},
    strategy,
};
use crate::e2e::delivery::fixture::{Fleet, deployment};

const SERVICE: &str = "v1/services/web";
const SERVICE_ROLLOUT: &str = "rollout.evenkeel.io/v1alpha1/stagedrollouts/web-service";
const VERSION: &str = "/spec/selector/version";

async fn release(fleet: &Fleet, version: &str, image: &str) {
    let labels = format!("{{app: web, version: {version}}}");
    let pod = format!("containers: [{{name: app, image: {image}}}]");
    let workload = deployment("replicas: 1", &pod)
        .replace("{labels: {app: web}}", &format!("{{labels: {labels}}}"));
    fleet.hub.apply(&format!(
        "{workload}\n---\n{{apiVersion: v1, kind: Service, metadata: {{name: web}}, spec: {{selector: {labels}, ports: [{{port: 80}}]}}}}"
    ))
    .await;
}

async fn start_released(strategy: &str) -> Fleet {
    let fleet = start(&[], strategy).await;
    release(&fleet, "a", "app").await;
    (fleet.apply_policy("apps/v1/Deployment v1/Service", "m1, m2", "", STAGED)).await;
    wait_for_rollout(&fleet).await;
    (fleet
        .hub
        .wait_for_value(SERVICE_ROLLOUT, "/status/phase", "Succeeded"))
    .await;
    fleet
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_selector_is_rolled_back_with_the_pods_that_it_selects() {
    let fleet = start_released(&strategy("", "", "progressDeadline: 20s")).await;
    release(&fleet, "b", "missing").await;
    (fleet
        .hub
        .wait_for_value(ROLLOUT, "/status/phase", "RolledBack"))
    .await;
    fleet.m[0].wait_for_value(SERVICE, VERSION, "a").await;
    fleet.m[1].assert_stays(SERVICE, VERSION, "a").await;

    release(&fleet, "b", "app").await;
    for member in &fleet.m {
        member.wait_for_value(SERVICE, VERSION, "b").await;
    }
    (fleet
        .hub
        .wait_for_value(SERVICE_ROLLOUT, "/status/phase", "Succeeded"))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_selector_reaches_a_cluster_after_the_pods_that_it_selects() {
    let fleet = start_released(&strategy("", "requireApproval: true", "")).await;
    let (hub, production) = (&fleet.hub, &fleet.m[1]);
    release(&fleet, "b", "app").await;
    (hub.wait_for_text(SERVICE_ROLLOUT, "Waiting for the approval")).await;
    let of_service = approval(2, "production").replace("web-deployment", "web-service");
    (hub.apply(&of_service.replace("{name: web}", "{name: service}"))).await;
    let why = "Waiting for the rollout of Deployment web to reach m2.";
    hub.wait_for_text(SERVICE_ROLLOUT, why).await;
    production.assert_stays(SERVICE, VERSION, "a").await;

    hub.apply(&approval(2, "production")).await;
    production.wait_for_value(SERVICE, VERSION, "b").await;
    (hub.wait_for_value(SERVICE_ROLLOUT, "/status/phase", "Succeeded")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_selector_goes_on_with_a_workload_whose_failure_is_tolerated() {
    let tolerant = strategy("", "", "progressDeadline: 15s, maxFailures: 1");
    let fleet = start_released(&tolerant).await;
    let hub = &fleet.hub;
    hub.run("label cluster m2 ring=canary").await;
    fleet.m[0].run("create quota full --hard=pods=1").await;
    (fleet.m[0].wait_for_value("v1/resourcequotas/full", "/status/used/pods", "1")).await;
    release(&fleet, "b", "app").await;
    fleet.m[1].wait_for_value(SERVICE, VERSION, "b").await;
    (hub.wait_for_value(SERVICE_ROLLOUT, "/status/phase", "Succeeded")).await;
    assert_eq!(
        hub.field(ROLLOUT, "/status/clusters/0/state").await,
        "Failed"
    );
}
