//! What GlobalEndpoints cost an agent.

use std::time::Duration;

use evenkeel_tests::{fleet::gauge::Gauge, harness::Target};
use futures::{StreamExt as _, stream};
use serde_json::json;

use super::{KINDS, NAME, SERVICE, address, assign, endpoint, wait_for_reasons};
use crate::e2e::delivery::fixture::{APP, Fleet, deployment};

/// Returns the cores that an agent uses while it starts, follows one GlobalEndpoint and sees a change, and its memory afterwards.
async fn cost_beside(services: usize) -> [f64; 2] {
    let mut fleet = Fleet::with_members(vec![Target::simulated("m1", "eu").await], &[]).await;
    let member = &fleet.m[0];
    let ingress = "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}";
    fleet
        .hub
        .apply(&[SERVICE, ingress, &deployment("replicas: 1", APP)].join("\n---\n"))
        .await;
    fleet
        .apply_policy(
            &format!("{KINDS} networking.k8s.io/v1/Ingress"),
            "m1",
            "",
            "",
        )
        .await;
    for object in ["v1/services/web", "networking.k8s.io/v1/ingresses/web"] {
        assign(member, object, json!([{"ip": "192.0.2.1"}])).await;
    }
    stream::iter(0..services)
        .for_each_concurrent(16, async |index| {
            let service = json!({"metadata": {"name": format!("other-{index}")}, "spec": {"ports": [{"port": 80}]}});
            member.create("v1/services", &service).await;
        })
        .await;
    fleet.hub.apply(&endpoint("web", NAME, "Ingress", "")).await;
    fleet.agents[0].restart();
    let pid = fleet.agents[0].process().pid();
    let gauge = Gauge::start(pid);
    fleet.hub.run("scale deployment web --replicas=2").await;
    fleet
        .hub
        .wait_for_value(&address("web"), "/status/targets/0/weight", 2)
        .await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let reading = gauge.read();
    [reading.cores, reading.resident_megabytes]
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_other_services_cost_an_agent_nothing() {
    let few = cost_beside(10).await;
    let many = cost_beside(10_000).await;
    println!("{few:?} {many:?}");
    assert!(
        many[0] < 1.5 * few[0] && many[1] < 1.1 * few[1],
        "{few:?} {many:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn more_watches_than_one_connection_takes_block_nothing() {
    const COUNT: usize = 70;
    let fleet = Fleet::start(1).await;
    let mut manifests = vec![deployment("replicas: 1", APP)];
    for index in 0..COUNT {
        let name = format!("name: web-{index}");
        manifests.push(format!(
            "{{apiVersion: v1, kind: Service, metadata: {{{name}}}, spec: {{externalIPs: [203.0.113.1], selector: {{app: web}}, ports: [{{port: 80}}]}}}}"
        ));
        manifests.push(
            endpoint("web", &format!("web-{index}.example.com"), "Service", "")
                .replace("name: web}", &format!("{name}}}")),
        );
    }
    fleet.hub.apply(&manifests.join("\n---\n")).await;
    fleet.apply_policy(KINDS, "m1", "", "").await;
    for index in 0..COUNT {
        wait_for_reasons(&fleet.hub, &format!("web-{index}"), &["Available"]).await;
    }
    fleet.hub.run("scale deployment web --replicas=2").await;
    fleet
        .hub
        .wait_for_value(&address("web-0"), "/status/targets/0/weight", 2)
        .await;
}
