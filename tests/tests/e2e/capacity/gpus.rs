//! Workloads that request an extended resource which only one test's nodes have, and a fleet with priority classes.

use serde_json::json;

use super::policy;
use crate::e2e::delivery::fixture::{Fleet, priority_classes, workload};
pub use crate::e2e::delivery::fixture::{IN_M1, class};

pub fn pod(gpus: u32) -> String {
    format!(
        "containers: [{{name: app, image: endless, resources: {{limits: {{$NS.test/gpu: {gpus}}}}}}}]"
    )
}

pub fn app(name: &str, (replicas, gpus): (u32, u32), placement: &str, spec: &str) -> String {
    let deployment = workload(
        "Deployment",
        name,
        &format!("replicas: {replicas}"),
        &pod(gpus),
    );
    [policy(name, placement, spec), deployment].join("\n---\n")
}

/// Sets the GPUs of one node, and waits for their report.
pub async fn set_gpus(fleet: &Fleet, member: usize, node: usize, gpus: Option<u32>) {
    let resource = format!("{}.test/gpu", fleet.members[0].namespace);
    let amount = json!({&resource: gpus.map(|gpus| gpus.to_string())});
    let address = format!("/v1/nodes/node-{node:04}/status");
    fleet.m[member]
        .patch(
            &address,
            json!({"status": {"capacity": amount, "allocatable": amount}}),
        )
        .await;
    if let Some(gpus) = gpus {
        let topology = format!(
            "/topology.evenkeel.io/v1alpha1/clustertopologies/m{}",
            member + 1
        );
        fleet
            .hub
            .wait_for_text(&topology, &format!("\"{resource}\":\"{gpus}\""))
            .await;
    }
}

pub async fn start() -> Fleet {
    let fleet = Fleet::with_flags(
        2,
        &["--preemption", "--failover", "--failover-interval=100ms"],
    )
    .await;
    fleet.hub.apply(&priority_classes()).await;
    fleet
}
